package config

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
)

// Users and tools spell values in more ways than are documented. Helm and Ansible write `off` as
// `false` and large numbers as 1e+06, and a variable may end with a newline. This file accepts any
// spelling that is unambiguous.

const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"

// spaces are the characters ignored around a value.
const spaces = " \t\r\n"

func offWords() []string { return []string{"off", "false", "no", "n"} }
func onWords() []string  { return []string{"on", "true", "yes", "y"} }

func isOff(text string) bool { return slices.Contains(offWords(), lowerASCII(text)) }
func isOn(text string) bool  { return slices.Contains(onWords(), lowerASCII(text)) }

// findWord returns the keyword in words that text spells. It ignores case, treats - as _, and
// accepts synonyms of yes and no.
func findWord(words []string, text string) (word string, ok bool) {
	plain := func(s string) string { return strings.ReplaceAll(lowerASCII(s), "-", "_") }
	for _, w := range words {
		if plain(w) == plain(text) {
			return w, true
		}
	}
	var same []string
	switch {
	case isOff(text) || lowerASCII(text) == "none":
		same = []string{off, "false", "none"}
	case isOn(text):
		same = []string{"true"}
	}
	for _, w := range same {
		if slices.Contains(words, w) {
			return w, true
		}
	}
	return "", false
}

// canonicalWord returns the keyword that text spells, or else text itself. It rejects "on" for a
// setting that can be off, because "on" does not specify a value.
func (d *decoder) canonicalWord(v value, text string) (string, bool) {
	if len(v.words) == 0 || slices.Contains(v.words, text) {
		return text, true
	}
	bare := strings.Trim(text, spaces)
	word, ok := findWord(v.words, bare)
	switch {
	case ok:
		return word, true
	case isOn(bare) && slices.Contains(v.words, off):
		fix := ""
		if strings.Contains(v.kind, "file") || strings.Contains(v.kind, "directory") {
			fix = fmt.Sprintf("write ./%s to use it as a path", bare)
		}
		d.fail(v, CodeValue, fix, "%s is ambiguous; expected: %s", quoted(text), v.kind)
		return "", false
	}
	return text, true
}

// bracketed reports whether text is a YAML or JSON list, as opposed to an IPv6 address.
func bracketed(text string) bool {
	text = strings.Trim(text, spaces)
	return strings.HasPrefix(text, "[") && strings.IndexByte(text, ']') == len(text)-1 && strings.ContainsAny(text, `,"'`)
}

// part is one item of a delimited string.
type part struct {
	text string
	off  int // byte offset in the whole string
}

// marks are the characters, other than spaces, that separate items in a string.
const marks = ",;\r\n"

// nextAddress matches the start of another address after a Unix socket path.
var nextAddress = regexp.MustCompile(`^(?:[\w.-]+=)?(?:unix:/|https?://|tcp://|[\w.:\[\]-]+:\d+(?:\*[\d.]+)?(?:[,;\s]|$))`)

// parts splits text at any of the separators, and stops after most+1 parts. A Unix socket path may
// contain separators, so it ends only where another address begins.
func parts(text, separators string, most int) []part {
	sockets := strings.Contains(text, "unix:")
	if bracketed(text) {
		sockets = false
		separators += `[]"'`
	}
	var all []part
	for off := 0; off < len(text) && len(all) <= most; {
		end := off + unsplitSeed(text[off:])
		for ; end < len(text); end++ {
			if strings.IndexByte(separators, text[end]) >= 0 && (!sockets || !strings.Contains(text[off:end], "unix:") || nextAddress.MatchString(text[end+1:])) {
				break
			}
		}
		one := text[off:end]
		if end < len(text) {
			one = strings.TrimRight(one, separators)
		}
		if strings.Trim(one, spaces) != "" {
			all = append(all, part{strings.Trim(one, spaces), off + len(one) - len(strings.TrimLeft(one, spaces))})
		}
		off = end + 1
	}
	return all
}

// splitList expands comma-separated strings in v into list items, so that a list can come from an
// environment variable. The items themselves must not contain commas. Each item keeps its position
// for diagnostics.
func (d *decoder) splitList(v value, most int) value {
	if d.collect != nil || !v.written() || isNull(v.n) || v.n.Kind == yaml.MappingNode {
		return v
	}
	written := v.n.Content
	separators := marks
	if v.n.Kind == yaml.ScalarNode {
		written = []*yaml.Node{v.n}
		separators = marks + spaces
	}
	var items []*yaml.Node
	several := false
	for i, n := range written {
		item := d.value(n, v.path)
		if v.n.Kind == yaml.SequenceNode {
			item.path = v.itemPath(i)
		}
		if items = append(items, n); item.n.Kind != yaml.ScalarNode || isNull(item.n) || !strings.ContainsAny(item.n.Value, "$["+separators) {
			continue
		}
		text, ok := d.text(item)
		all := parts(text, separators, most)
		if !ok || len(all) == 0 || (len(all) == 1 && all[0].text == text) {
			continue
		}
		items = items[:len(items)-1]
		several = true
		columns := d.columns(item.n, text, all)
		for i, p := range all {
			c := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: p.text, Line: item.n.Line, Column: columns[i]}
			if isLiteral(item.n) {
				c.Style = yaml.TaggedStyle
			}
			if d.env != nil {
				c.Value = strings.ReplaceAll(p.text, "${", "$${") // variables are already expanded
			}
			if from, ok := d.flags[item.n]; ok {
				d.flags[c] = from
			}
			items = append(items, c)
		}
		if len(items) > most {
			break
		}
	}
	if several {
		v.n = &yaml.Node{Kind: yaml.SequenceNode, Content: items, Line: v.n.Line, Column: v.n.Column}
	}
	return v
}

// columns returns the column at which each part of text begins in n's line. If text does not appear
// there verbatim, all parts get n's own column.
func (d *decoder) columns(n *yaml.Node, text string, all []part) []int {
	at := n.Column
	columns := make([]int, len(all))
	last := all[len(all)-1].off
	asItIs := d.offsetInScalar(n, last) // computed once, since a line can be as long as the file
	if text != n.Value {
		asItIs = 0
	}
	if asItIs > 0 {
		at += asItIs - utf8.RuneCountInString(text[:last]) // skip the opening quote
	}
	before := 0
	for i, p := range all {
		if asItIs > 0 {
			at = at + utf8.RuneCountInString(text[before:p.off])
			before = p.off
		}
		columns[i] = at
	}
	return columns
}

// splitFlagLists splits the values of a list flag, which may be repeated and comma-separated.
// Quotes protect a comma.
func splitFlagLists(given []string) []string {
	var all []string
	for _, text := range given {
		before := len(all)
		r := csv.NewReader(strings.NewReader(text))
		r.TrimLeadingSpace = true
		r.FieldsPerRecord = -1
		lines, err := r.ReadAll()
		if bracketed(text) || hasSeedCommand(text) {
			lines = [][]string{{text}}
		} else if err != nil { // a quote within an item
			lines = [][]string{strings.Split(text, ",")}
		}
		for _, item := range slices.Concat(lines...) {
			for _, p := range parts(item, marks+spaces, core.MaxNodes) {
				all = append(all, p.text)
			}
		}
		if text != "" && len(all) == before { // such as "$A,$B" with both variables unset
			all = append(all, "")
		}
	}
	return all
}

// FlagText normalizes a flag's value to the syntax that Go parses, so that flags accept the same
// spellings as settings. kind is "duration", "bool" or "int"; other kinds are returned unchanged.
// The error suggests a valid spelling.
func FlagText(kind, text string) (string, error) {
	bare := strings.Trim(text, spaces)
	b, notBool := strconv.ParseBool(bare) // also accepts t and F
	switch kind {
	case "duration":
		t, fix, ok := parseDuration(text)
		if !ok {
			return "", errors.New(fix)
		}
		return t.String(), nil
	case "bool":
		if notBool != nil && !isOn(bare) && !isOff(bare) {
			return "", errors.New("write true or false")
		}
		return strconv.FormatBool(b || isOn(bare)), nil
	case "int":
		n, fix, ok := wholeNumber(text)
		if hex, err := strconv.ParseInt(bare, 0, strconv.IntSize); !ok && err == nil { // 0x10
			n = hex
			ok = true
		}
		if !ok {
			return "", errors.New(cmp.Or(fix, "write a whole number"))
		}
		return strconv.FormatInt(n, 10), nil
	}
	return text, nil
}

// numbersWithUnits matches numbers that each have a unit, such as `1m 30s` or `5 min`.
var numbersWithUnits = regexp.MustCompile(`^[-+]?([\d.]+\s*\pL+\s*)+$`)

// parseDuration is like time.ParseDuration, but allows spaces around a unit, as in `1m 30s`. On
// failure, fix suggests a spelling.
func parseDuration(text string) (t time.Duration, fix string, ok bool) {
	text = strings.Trim(text, spaces)
	if numbersWithUnits.MatchString(text) { // other spaces matter: `1 5s` is not 15s
		text = strings.Join(strings.Fields(text), "")
	}
	t, err := time.ParseDuration(text)
	switch {
	case err == nil:
		return t, "", true
	case text == "" || strings.Trim(text, "0123456789") != "":
		return 0, "write it in ms, s, m or h, as in 250ms, 30s, 5m or 24h", false
	case strings.HasSuffix(text, "000"): // HAProxy's unit is the millisecond
		return 0, fmt.Sprintf("write %sms or %[1]ss", clip(text)), false
	}
	return 0, "write for example " + clip(text) + "s", false
}

// wholeNumber parses an integer. It also accepts 1e+06 and 3.0, as written by programs that have
// only floating-point numbers. It rejects 1.000 and 1,000, which could mean one or a thousand, and
// suggests a spelling in fix.
func wholeNumber(text string) (n int64, fix string, ok bool) {
	text = strings.Trim(text, spaces)
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n, "", true
	}
	if thousands.MatchString(text) {
		digits := strings.NewReplacer(".", "", ",", "", "_", "", "'", "", " ", "").Replace(text)
		if strings.ContainsAny(text, ".,") {
			return 0, "write " + clip(digits), false
		}
		text = digits
	}
	if strings.Trim(text, "0123456789.eE+") != "" {
		return 0, "", false
	}
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || f != math.Trunc(f) || f >= 1<<53 {
		return 0, "", false
	}
	return int64(f), "", true
}

// thousands matches a number with thousands separators.
var thousands = regexp.MustCompile(`^\d{1,3}([.,_' ]\d{3})+$`)

// parseSize parses a number of bytes, KiB, MiB, GiB or TiB. It rejects K, KB, M and MB, which could
// be decimal or binary.
func parseSize(text string) (n int64, fix string, ok bool) {
	text = strings.Trim(text, spaces)
	digits := strings.TrimRight(text, letters)
	unit := lowerASCII(text[len(digits):])
	if digits == "" || strings.HasSuffix(digits, "+") { // the e in 1e+06 is not a unit
		digits = text
		unit = ""
	}
	digits = strings.Trim(digits, spaces)
	if slices.Contains([]string{"k", "kb", "m", "mb", "g", "gb", "t", "tb"}, unit) {
		binary := strings.ToUpper(unit[:1]) + "iB"
		return 0, fmt.Sprintf("write %s%s, or the number of bytes if 1,000 was meant by K", clip(digits), binary), false
	}
	shift, known := map[string]uint{"": 0, "b": 0, "byte": 0, "bytes": 0, "kib": 10, "ki": 10, "mib": 20, "mi": 20, "gib": 30, "gi": 30, "tib": 40, "ti": 40}[unit]
	n, fix, ok = wholeNumber(digits)
	if !ok && fix == "" && strings.Trim(digits, "0123456789.") == "" { // 1.5MiB
		f, err := strconv.ParseFloat(digits, 64)
		f *= float64(int64(1) << shift)
		if err == nil && known && f == math.Trunc(f) && f < 1<<53 {
			return int64(f), "", true
		}
	}
	if !ok || !known || n < 0 || n > math.MaxInt64>>shift {
		if fix != "" && known {
			fix += text[len(strings.TrimRight(text, letters)):]
		}
		return 0, fix, false
	}
	return n << shift, "", true
}
