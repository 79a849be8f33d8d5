package config

// In a YAML block in braces, a comma ends an unquoted value, and the words after it become names
// without values: { Cache-Control: no-cache, no-store } has two entries. This file finds such values.

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// cutValue is an unquoted value that a comma has probably cut short.
type cutValue struct {
	name  string
	value *yaml.Node
	rest  []*yaml.Node // the keys that follow it without a colon
}

// fix suggests the whole value in quotes.
func (c cutValue) fix() string {
	parts := []string{c.value.Value}
	for _, n := range c.rest {
		parts = append(parts, n.Value)
	}
	return fmt.Sprintf("write %s: %s", clip(c.name), quoted(strings.Join(parts, ", ")))
}

// cutValues returns the cut values in a mapping.
func (d *decoder) cutValues(n *yaml.Node) (all []cutValue) {
	if n == nil || n.Kind != yaml.MappingNode || n.Style&yaml.FlowStyle == 0 {
		return nil
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		c := cutValue{name: n.Content[i].Value, value: n.Content[i+1]}
		if !isUnquoted(c.value) || isNull(c.value) {
			continue
		}
		for ; i+3 < len(n.Content) && d.lacksColon(n.Content[i+2], n.Content[i+3]); i += 2 {
			c.rest = append(c.rest, n.Content[i+2])
		}
		if c.rest != nil {
			all = append(all, c)
		}
	}
	return all
}

// lacksColon reports whether an entry is only an unquoted key. The parser gives the same nodes for
// "a" and "a:", so this needs the text of the file.
func (d *decoder) lacksColon(key, val *yaml.Node) bool {
	if !isUnquoted(key) || val.Value != "" || !isNull(val) || key.Line < 1 || key.Line > len(d.lines) {
		return false
	}
	line := cached(&d.runes, key.Line, func(number int) []rune { return []rune(d.lines[number-1]) })
	for _, r := range line[min(key.Column-1+utf8.RuneCountInString(key.Value), len(line)):] {
		if r != ' ' && r != '\t' {
			return r != ':'
		}
	}
	return true
}

// checkCommas warns about the cut values in a mapping with user-chosen keys.
func (d *decoder) checkCommas(v value) {
	for _, c := range d.cutValues(v.n) {
		next := clip(c.rest[0].Value)
		fix := fmt.Sprintf("%s, or put a colon after %s if it is a name", c.fix(), next)
		d.warn(value{n: c.rest[0], path: join(v.path, clip(c.name))}, CodeValue, fix, "the value ends at the comma, and %q is read as another name", next)
	}
}

// commaHints returns a hint for each key of a mapping that is the rest of a cut value.
func (d *decoder) commaHints(n *yaml.Node) map[*yaml.Node]string {
	var hints map[*yaml.Node]string
	for _, c := range d.cutValues(n) {
		hint := "a comma ends an unquoted value; " + c.fix()
		for _, key := range c.rest {
			cached(&hints, key, func(*yaml.Node) string { return hint })
		}
	}
	return hints
}
