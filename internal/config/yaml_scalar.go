package config

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/format/human"
)

// text reads a scalar and expands its environment variables.
func (d *decoder) text(v value) (string, bool) {
	if d.collect != nil {
		d.collect.shape(v).scalar = true
		return "", false
	}
	if !v.written() || !d.countValue(v) {
		return "", false
	}
	if v.n.Kind != yaml.ScalarNode || isNull(v.n) {
		d.wrongKind(v)
		return "", false
	}
	text := v.n.Value
	ok := true
	if !v.preset && d.env != nil && strings.Contains(text, "${") {
		text, ok = d.expand(v)
	}
	if !ok || !d.countBytes(v, text) {
		return "", false
	}
	if !utf8.ValidString(text) { // from a flag or variable; files are already checked
		d.fail(v, CodeEncoding, "", "%s is not UTF-8", quoted(text))
		return "", false
	}
	if text, ok = d.canonicalWord(v, text); !ok {
		return "", false
	}
	v.setEffective(text)
	return text, true
}

// expand replaces ${NAME} and ${NAME:-default}. $${ is a literal ${.
func (d *decoder) expand(v value) (string, bool) {
	text := v.n.Value
	var b, shown strings.Builder
	var used core.Variables
	for i := 0; i < len(text); {
		if strings.HasPrefix(text[i:], "$${") {
			b.WriteString("${")
			shown.WriteString("$${")
			i += 3
			continue
		}
		if !strings.HasPrefix(text[i:], "${") {
			b.WriteByte(text[i])
			shown.WriteByte(text[i])
			i++
			continue
		}
		inner, _, ok := strings.Cut(text[i+2:], "}")
		if !ok {
			d.fail(v.atOffset(i), CodeEnvironment, "write $${ for a literal ${", "this ${ is never closed")
			return "", false
		}
		name, def, hasDef := strings.Cut(inner, ":-")
		if !isVariable(name) {
			d.fail(v.atOffset(i), CodeEnvironment, "write ${NAME} or ${NAME:-default}, and $${ for a literal ${", "%s is not the name of an environment variable", quoted(name))
			return "", false
		}
		val, set := d.env(name)
		switch {
		case !set && !hasDef:
			d.fail(v.atOffset(i), CodeEnvironment, fmt.Sprintf("set it, or write ${%s:-default}", name), "the environment variable %s is not set", name)
			return "", false
		case val == "" && !hasDef: // an empty value often means "any", as for a header or the host of an address
			d.fail(v.atOffset(i), CodeEnvironment, fmt.Sprintf("set it, or write ${%s:-} if an empty value is intended", name), "the environment variable %s is empty", name)
			return "", false
		case val == "": // as in a shell
			val = def
			shown.WriteString(strings.ReplaceAll(def, "${", "$${"))
		default:
			used = append(used, core.Variable{Name: name, Value: core.Secret(val), Setting: v.path})
			shown.WriteString("${" + name + "}")
		}
		fmt.Fprintf(d.digest, "\x00%s=%s", name, val)
		b.WriteString(val)
		i += 2 + len(inner) + 1
	}
	d.expanded.add(v, &expansion{text: b.String(), shown: shown.String(), variables: used})
	return b.String(), true
}

func isVariable(name string) bool {
	for i := range len(name) {
		c := name[i]
		if c != '_' && (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (i == 0 || c < '0' || c > '9') {
			return false
		}
	}
	return name != ""
}

// valueRange is the range of a numeric setting.
type valueRange struct {
	what   string
	lo, hi int64
}

// rangeKind returns the description of the values from lo to hi.
func rangeKind[T ~int | ~int64](d *decoder, what string, lo, hi T, format func(T) string) string {
	return cached(&d.kinds, valueRange{what, int64(lo), int64(hi)}, func(valueRange) string { return what + ", " + format(lo) + " to " + format(hi) })
}

// duration declares a setting that is a duration from lo to hi.
func (d *decoder) duration(name, def string, lo, hi time.Duration, into *time.Duration, doc string) setting {
	return setting{name: name, kind: rangeKind(d, "duration", lo, hi, human.DurationExact), def: def, doc: doc, into: into, readPlain: func(v value) {
		text, ok := d.text(v)
		if !ok {
			return
		}
		t, fix, ok := parseDuration(text)
		switch {
		case !ok && !d.checkLookalikes(v, text):
		case !ok && strings.Trim(text, "0123456789") == "" && text != "":
			d.fail(v, CodeValue, fix, "%s is not a duration: it has no unit", quoted(text))
		case !ok:
			d.fail(v, CodeValue, fix, "%s is not a duration", quoted(text))
		case t < lo || t > hi:
			d.fail(v, CodeRange, "", "%s is out of range (%s to %s)", quoted(text), human.DurationExact(lo), human.DurationExact(hi))
		default:
			*into = t
			if strings.ContainsAny(text, spaces) {
				v.setEffective(human.DurationExact(t))
			}
		}
	}}
}

// count declares a setting that is a whole number from lo to hi.
func (d *decoder) count(name, def string, lo, hi int, into *int, doc string) setting {
	return setting{name: name, kind: rangeKind(d, "whole number", lo, hi, strconv.Itoa), def: def, doc: doc, into: into, readPlain: func(v value) {
		if text, ok := d.text(v); ok {
			*into, _ = d.number(v, text, lo, hi)
		}
	}}
}

func (d *decoder) number(v value, text string, lo, hi int) (n int, ok bool) {
	whole, fix, ok := wholeNumber(text)
	if !ok {
		if d.checkLookalikes(v, text) {
			d.fail(v, CodeValue, fix, "%s is not a whole number", quoted(text))
		}
		return 0, false
	}
	if whole < int64(lo) || whole > int64(hi) {
		d.fail(v, CodeRange, "", "%s is out of range (%d to %d)", quoted(text), lo, hi)
		return 0, false
	}
	v.setEffective(strconv.FormatInt(whole, 10))
	return int(whole), true
}

// unlimited is the keyword that lifts a limit. Zero is not used, because it would read as "allow
// nothing".
const unlimited = "unlimited"

// size declares a setting that is a number of bytes from lo to hi. If open is set, it also accepts
// unlimited, which is stored as 0.
func (d *decoder) size(name, def string, lo, hi int64, open bool, into *int64, doc string) setting {
	kind := rangeKind(d, "size", lo, hi, human.BytesExact)
	var words []string
	if open {
		kind = kind + ", or " + unlimited
		words = []string{unlimited}
	}
	return setting{name: name, kind: kind, words: words, def: def, doc: doc, into: into, readPlain: func(v value) {
		text, ok := d.text(v)
		if !ok {
			return
		}
		if open && text == unlimited {
			*into = 0
			return
		}
		n, fix, ok := parseSize(text)
		if fix == "" {
			fix = "write for example 64KiB, 10MiB or a number of bytes"
		}
		switch {
		case !ok && !d.checkLookalikes(v, text):
		case open && ok && n == 0:
			d.fail(v, CodeRange, "write "+unlimited, "a limit of 0 would reject everything")
		case !ok:
			d.fail(v, CodeValue, fix, "%s is not a size", quoted(text))
		case n < lo || n > hi:
			d.fail(v, CodeRange, "", "%s is out of range (%s to %s)", quoted(text), human.BytesExact(lo), human.BytesExact(hi))
		default:
			*into = n
			v.setEffective(human.BytesExact(n))
		}
	}}
}

const toggleKind = "true or false"

// toggle declares a setting that is true or false.
func (d *decoder) toggle(name, def string, into *bool, doc string) setting {
	return setting{name: name, kind: toggleKind, def: def, doc: doc, into: into, readPlain: func(v value) {
		if b, ok := d.boolean(v); ok {
			*into = b
		}
	}}
}

func (d *decoder) boolean(v value) (b, ok bool) {
	text, ok := d.text(v)
	if !ok {
		return false, false
	}
	switch bare := strings.Trim(text, spaces); {
	case isOn(bare) || bare == "1":
		v.setEffective("true")
		return true, true
	case isOff(bare) || bare == "0":
		v.setEffective("false")
		return false, true
	}
	if d.checkLookalikes(v, text) {
		d.fail(v, CodeValue, "", "%s is neither true nor false", quoted(text))
	}
	return false, false
}

// choice declares a setting that is one of words. It stores the element of values at the same
// index.
func choice[T any](d *decoder, name, def string, words []string, values []T, into *T, doc string) setting {
	return setting{name: name, kind: strings.Join(words, ", "), words: words, def: def, doc: doc, into: into, readPlain: func(v value) {
		text, ok := d.text(v)
		if !ok {
			return
		}
		for i, w := range words {
			if w == text {
				*into = values[i]
				return
			}
		}
		if d.checkLookalikes(v, text) {
			d.fail(v, CodeUnknown, cmp.Or(foreignChoiceHint(name, text), didYouMean(text, words)), "%s is not one of %s", quoted(text), strings.Join(words, ", "))
		}
	}}
}

// named declares a setting that is a name, as defined by isName.
func (d *decoder) named(name, def string, into *string, doc string) setting {
	return setting{name: name, kind: "name", def: def, doc: doc, into: into, readPlain: func(v value) {
		if text, ok := d.text(v); ok && d.isName(v, text) {
			*into = text
		}
	}}
}

// maxName is the maximum length of a name, since names appear in every log line and metric. It is
// also the limit for a DNS label.
const maxName = 63

// isName reports whether text is a valid name, and adds an error if not. Names appear unquoted in
// logs, metrics, URLs and commands.
func (d *decoder) isName(v value, text string) bool {
	if text == "" || len(text) > maxName {
		d.fail(v, CodeValue, "", "a name must have 1 to %d characters, but this one has %d", maxName, len(text))
		return false
	}
	for i := range len(text) {
		c := text[i]
		letter := ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9')
		if !letter && (i == 0 || (c != '-' && c != '_' && c != '.')) {
			if !d.checkLookalikes(v, text) {
				return false
			}
			d.fail(v.atOffset(i), CodeValue, "", "%s is not a valid name: use letters and digits, and - _ . after the first character", quoted(text))
			return false
		}
	}
	if v.effective != nil && (text == "true" || text == "false") {
		v.effective.Tag = "!!str"
	}
	// This matches only unquoted true and false; no and off are strings in YAML 1.2.
	if v.written() && v.n.ShortTag() == "!!bool" {
		d.warn(v, CodeValue, "put the name in quotes", "the name is %s, which Helm and Ansible generate from an unquoted no, yes, on or off", quoted(text))
	}
	return true
}
