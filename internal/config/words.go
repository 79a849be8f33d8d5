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

	"roost"
)

// People, variables and other programs spell a value in more ways than the documentation: Helm and Ansible write `off` as
// `false`, a number above a million as 1e+06, and a variable may end with a line end. What has one reading is read here.

const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"

// spaces are what may stand around a value without a meaning.
const spaces = " \t\r\n"

func isOff(text string) bool {
	return slices.Contains([]string{"off", "false", "no", "n"}, lowerASCII(text))
}

func isOn(text string) bool {
	return slices.Contains([]string{"on", "true", "yes", "y"}, lowerASCII(text))
}

// findWord finds the word that text means: in other letter case, with - for _, or as another word for yes or no.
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

// canonicalWord replaces a text by the word of the setting that it spells. Where something can be off, "on" does not say what it is.
func (d *decoder) canonicalWord(v value, text string) (string, bool) {
	bare := strings.Trim(text, spaces)
	word, ok := findWord(v.words, bare)
	switch {
	case ok:
		return word, true
	case isOn(bare) && slices.Contains(v.words, off):
		fix := ""
		if strings.Contains(v.kind, "file") || strings.Contains(v.kind, "directory") {
			fix = fmt.Sprintf("write ./%s for one of that name", bare)
		}
		d.fail(v, CodeValue, fix, "%s does not say which; wanted: %s", quoted(text), v.kind)
		return "", false
	}
	return text, true
}

// bracketed reports whether text is a list as YAML and JSON have it, and not an IPv6 address.
func bracketed(text string) bool {
	text = strings.Trim(text, spaces)
	return strings.HasPrefix(text, "[") && strings.IndexByte(text, ']') == len(text)-1 && strings.ContainsAny(text, `,"'`)
}

// part is one thing of a text that holds several.
type part struct {
	text string
	off  int // bytes before it
}

// marks separate things in one text, beside spaces.
const marks = ",;\r\n"

// nextAddress matches where an address begins after the path of a unix socket. Nothing writes to it.
var nextAddress = regexp.MustCompile(`^(?:[\w.-]+=)?(?:unix:/|https?://|tcp://|[\w.:\[\]-]+:\d+(?:\*[\d.]+)?(?:[,;\s]|$))`)

// parts takes a text apart at any of separators, into most and one more. The path of a unix socket may have all of them: it ends where
// another address begins.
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

// separated is a list of things that hold no commas, and may be written as one text with commas between them, as
// variables do. Each becomes an item at its place.
func (d *decoder) separated(v value, most int) value {
	if d.collect != nil || !v.written() || isNull(v.n) || v.n.Kind == yaml.MappingNode {
		return v
	}
	written, separators := v.n.Content, marks
	if v.n.Kind == yaml.ScalarNode {
		written, separators = []*yaml.Node{v.n}, marks+spaces
	}
	var items []*yaml.Node
	several := false
	for i, n := range written {
		item := d.value(n, v.path)
		if v.n.Kind == yaml.SequenceNode {
			item.path = fmt.Sprintf("%s[%d]", v.path, i)
		}
		if items = append(items, n); item.n.Kind != yaml.ScalarNode || isNull(item.n) || !strings.ContainsAny(item.n.Value, "$["+separators) {
			continue
		}
		text, ok := d.text(item)
		all := parts(text, separators, most)
		if !ok || len(all) == 0 || len(all) == 1 && all[0].text == text {
			continue
		}
		items, several = items[:len(items)-1], true
		columns := d.columns(item.n, text, all)
		for i, p := range all {
			c := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: p.text, Line: item.n.Line, Column: columns[i]}
			if d.env != nil {
				c.Value = strings.ReplaceAll(p.text, "${", "$${") // variables are replaced already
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

// columns are where the parts of a text begin in the line of n. When the text does not stand there as it is, that is where n begins.
func (d *decoder) columns(n *yaml.Node, text string, all []part) []int {
	at, columns := n.Column, make([]int, len(all))
	last := all[len(all)-1].off
	asItIs := d.inside(n, last) // found once: lines may be as long as files
	if text != n.Value {
		asItIs = 0
	}
	if asItIs > 0 {
		at += asItIs - utf8.RuneCountInString(text[:last]) // after the quote
	}
	before := 0
	for i, p := range all {
		if asItIs > 0 {
			at, before = at+utf8.RuneCountInString(text[before:p.off]), p.off
		}
		columns[i] = at
	}
	return columns
}

// listed takes apart what was given by a flag that is a list: it may be repeated, and have commas. Quotes keep a comma.
func listed(given []string) []string {
	var all []string
	for _, text := range given {
		before := len(all)
		r := csv.NewReader(strings.NewReader(text))
		r.TrimLeadingSpace, r.FieldsPerRecord = true, -1
		lines, err := r.ReadAll()
		if bracketed(text) || hasSeedCommand(text) {
			lines = [][]string{{text}}
		} else if err != nil { // a quote inside
			lines = [][]string{strings.Split(text, ",")}
		}
		for _, item := range slices.Concat(lines...) {
			for _, p := range parts(item, marks+spaces, roost.MaxNodes) {
				all = append(all, p.text)
			}
		}
		if text != "" && len(all) == before { // as "$A,$B" without those variables
			all = append(all, "")
		}
	}
	return all
}

// FlagText is the text of a flag as Go reads its type, which is duration, bool, int or another: flags are spelled as settings
// are. The error says what to write.
func FlagText(kind, text string) (string, error) {
	bare := strings.Trim(text, spaces)
	b, notBool := strconv.ParseBool(bare) // t and F, too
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
			n, ok = hex, true
		}
		if !ok {
			return "", errors.New(cmp.Or(fix, "write a whole number"))
		}
		return strconv.FormatInt(n, 10), nil
	}
	return text, nil
}

// units are what a unit of time may be called, in lower case. Nothing writes to it.
var units = []struct {
	names []string
	span  time.Duration
}{
	{[]string{"ns"}, time.Nanosecond},
	{[]string{"us", "µs", "μs"}, time.Microsecond},
	{[]string{"ms", "msec", "millisecond", "milliseconds"}, time.Millisecond},
	{[]string{"s", "sec", "secs", "second", "seconds"}, time.Second},
	{[]string{"m", "min", "mins", "minute", "minutes"}, time.Minute},
	{[]string{"h", "hr", "hrs", "hour", "hours"}, time.Hour},
	{[]string{"d", "day", "days"}, 24 * time.Hour},
}

// parseDuration reads a span of time as time.ParseDuration does, and as people write it: `30 s`, `1m 30s`, `5 min`, `30S`,
// `1d`. fix is how it is to be written, unless it is.
func parseDuration(text string) (t time.Duration, fix string, ok bool) {
	text = strings.Trim(text, spaces)
	if t, err := time.ParseDuration(text); err == nil {
		return t, "", true
	}
	const example = "write for example 5m, 30s or 250ms"
	if text != "" && strings.Trim(text, "0123456789") == "" {
		return 0, "write for example " + clip(text) + "s", false
	}
	for rest := text; rest != ""; {
		after := strings.TrimLeft(rest, "0123456789.")
		number, name := rest[:len(rest)-len(after)], strings.TrimLeft(after, spaces)
		rest = strings.TrimLeft(name, letters+"µμ")
		name = name[:len(name)-len(rest)]
		rest = strings.TrimLeft(rest, spaces)
		if name == "M" {
			return 0, fmt.Sprintf("M may be minutes or months; write %sm", clip(number)), false
		}
		n, err := strconv.ParseFloat(number, 64)
		span := time.Duration(0)
		for _, u := range units {
			if slices.Contains(u.names, strings.ToLower(name)) {
				span = u.span
			}
		}
		if sum := float64(t) + n*float64(span); err != nil || span == 0 || sum >= math.MaxInt64 {
			return 0, example, false
		}
		t += time.Duration(math.Round(n * float64(span)))
	}
	return t, example, text != ""
}

// wholeNumber reads a whole number, also as programs write it that know no others than floating ones: 1e+06 or 3.0. Whether
// 1.000 or 1,000 is one or a thousand is not known; then fix is what it may be.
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

// thousands is a number with separators. Nothing writes to it.
var thousands = regexp.MustCompile(`^\d{1,3}([.,_' ]\d{3})+$`)

// parseSize reads a number of bytes, KiB, MiB, GiB or TiB. K, KB, M and MB are refused: half of the world means 1,000 by
// them.
func parseSize(text string) (n int64, fix string, ok bool) {
	text = strings.Trim(text, spaces)
	digits := strings.TrimRight(text, letters)
	unit := lowerASCII(text[len(digits):])
	if digits == "" || strings.HasSuffix(digits, "+") { // the e of 1e+06 is no unit
		digits, unit = text, ""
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
