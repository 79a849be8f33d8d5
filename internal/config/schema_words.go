package config

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
)

// This file has the schema's rules for names and scalars. Its patterns must mean the same in Go and
// in JavaScript, so they have no flags.

// variablePattern matches text with an environment variable, whose value is unknown to an editor.
const variablePattern = `\$\{`

// namePattern returns a pattern for the spellings that sameName accepts for a setting.
func namePattern(s setting) string {
	return "^[-_]*" + anyCase(strings.ReplaceAll(s.name, "_", ""), "[-_]*") + "$"
}

// anyCase returns a pattern for word in any case, with - and _ interchangeable. The pattern after
// follows each character.
func anyCase(word, after string) string {
	var b strings.Builder
	for _, c := range strings.Split(word, "") {
		switch {
		case c == "-" || c == "_":
			b.WriteString("[-_]")
		case strings.Contains(letters, c):
			b.WriteString("[" + strings.ToLower(c) + strings.ToUpper(c) + "]")
		default:
			b.WriteString(regexp.QuoteMeta(c))
		}
		b.WriteString(after)
	}
	return b.String()
}

// jsonScalar returns the value that a YAML parser makes of unquoted text.
func jsonScalar(text string) any {
	switch {
	case text == "true" || text == "false":
		return text == "true"
	case strings.Trim(text, "0123456789.") == "" && json.Valid([]byte(text)):
		return json.Number(text)
	}
	return text
}

// suggestedValues returns the keywords of a setting. Besides the declared ones, these are the
// alternatives in its kind that are booleans or that its documentation shows as code.
func suggestedValues(s setting) []any {
	words := slices.Clone(s.keywords())
	alternatives := strings.Split(strings.NewReplacer(", or ", ",", " or ", ",", ", ", ",").Replace(s.kind), ",")
	for _, w := range alternatives {
		isCode := strings.Contains(s.kind, " or ") && strings.Trim(w, letters) == "" && strings.Contains(s.doc, "`"+w+"`")
		if (isOn(w) || isOff(w) || isCode) && !slices.Contains(words, w) {
			words = append(words, w)
		}
	}
	var values []any
	for _, w := range words {
		values = append(values, jsonScalar(w))
	}
	return values
}

// restrictScalar adds the rules for choices, toggles, whole numbers and durations. Other scalars
// are left to the decoder.
func (c *declarations) restrictScalar(schema *jsonSchema, s setting) {
	switch s.kind {
	case toggleKind:
		restrictToWords(schema, slices.Concat(onWords(), offWords(), []string{"1", "0"}), s.kind)
	case strings.Join(s.words, ", "):
		words := slices.Clone(s.words)
		for _, w := range slices.Concat(onWords(), offWords(), []string{"none"}) {
			if _, ok := findWord(s.words, w); ok && !slices.Contains(words, w) {
				words = append(words, w)
			}
		}
		restrictToWords(schema, words, s.kind)
	}
	for r, kind := range c.ranges {
		if s.kind != kind && !strings.HasPrefix(s.kind, kind+", or ") {
			continue
		}
		switch r.what {
		case "whole number":
			schema.Minimum = &r.lo
			schema.Maximum = &r.hi
		case "duration": // only zero needs no unit
			schema.when(&jsonSchema{Type: []string{"number"}}, &jsonSchema{Enum: []any{0}, ErrorMessage: "A duration needs a unit, as in 30s or 5m."})
		}
	}
}

// restrictToWords rejects scalars that spell none of words.
func restrictToWords(schema *jsonSchema, words []string, kind string) {
	var patterns []string
	var others []any // words that YAML reads as numbers or booleans
	for _, w := range words {
		patterns = append(patterns, anyCase(w, ""))
		if v := jsonScalar(w); v != w {
			others = append(others, v)
		}
	}
	schema.Pattern = `^\s*(` + strings.Join(patterns, "|") + `)\s*$|` + variablePattern
	schema.ErrorMessage = expected(kind)
	then := &jsonSchema{Enum: others, ErrorMessage: expected(kind)}
	if others == nil { // an enum must not be empty
		then.Type = []string{"string"}
	}
	schema.when(&jsonSchema{Not: &jsonSchema{Type: []string{"string", "null"}}}, then)
}
