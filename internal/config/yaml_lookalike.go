package config

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// lookalike finds the first character that is invisible or only resembles an ASCII space or quote.
// Such characters come from pasting from web pages, chats or word processors. It returns the
// character's offset and a description, which is empty if there is none.
func lookalike(text string) (off int, what string) {
	for i, r := range text {
		switch {
		case r < utf8.RuneSelf || r == utf8.RuneError || isIntended(text[:i], r, text[i+utf8.RuneLen(r):]):
		case strings.ContainsRune(typographic, r):
			return i, fmt.Sprintf("%c (%U) is a typographic quote, not a YAML quote", r, r)
		case unicode.Is(unicode.Zs, r):
			return i, fmt.Sprintf("this looks like a space but is another character (%U)", r)
		case unicode.Is(unicode.Cf, r):
			return i, fmt.Sprintf("there is an invisible character here (%U)", r)
		}
	}
	return 0, ""
}

const typographic = "“”„‟‘’‚‛"

// isIntended reports whether r is probably intentional: an apostrophe after a letter, or a space or
// joiner within non-ASCII text. Persian words contain U+200C, Japanese spaces are U+3000, and
// French quotes contain U+00A0.
func isIntended(before string, r rune, after string) bool {
	last, _ := utf8.DecodeLastRuneInString(before)
	next, _ := utf8.DecodeRuneInString(after)
	if strings.ContainsRune(typographic, r) {
		return r == '’' && unicode.IsLetter(last)
	}
	written := func(r rune) bool {
		return r > utf8.RuneSelf && unicode.In(r, unicode.L, unicode.M, unicode.N, unicode.P, unicode.S) && !strings.ContainsRune(typographic, r)
	}
	return before != "" && after != "" && (written(last) || written(next))
}

// plainText rejects lookalike characters in unquoted scalars, where they were probably meant as
// their ASCII counterparts.
func (d *decoder) plainText(v value) bool {
	const quotes = yaml.SingleQuotedStyle | yaml.DoubleQuotedStyle | yaml.LiteralStyle | yaml.FoldedStyle
	if v.n.Kind != yaml.ScalarNode || v.n.Style&quotes != 0 {
		return true
	}
	off, what := lookalike(v.n.Value)
	if what == "" {
		return true
	}
	fix := "retype it, or put the text in quotes if the character is intended"
	if d.flags != nil {
		fix = "retype it"
	}
	d.fail(v.atOffset(off), CodeEncoding, fix, "%s", what)
	return false
}

// checkLookalikes rejects lookalike characters, even in quotes, in values that can never contain
// them, such as hosts, numbers and paths.
func (d *decoder) checkLookalikes(v value, text string) bool {
	off, what := lookalike(text)
	if what != "" {
		d.fail(v.atOffset(v.off+off), CodeEncoding, "retype it", "%s", what)
	}
	return what == ""
}

// lookalikeBefore adds a diagnostic for the first lookalike character up to line last, outside
// quotes and comments, and reports whether it found one. Such a character is the likely cause of a
// YAML syntax error.
func (d *decoder) lookalikeBefore(last int) bool {
	for i, line := range d.lines[:min(last, len(d.lines))] {
		off, what := lookalike(bare(line))
		if what != "" {
			d.add(Diagnostic{Code: CodeEncoding, File: d.file, Line: i + 1, Col: 1 + utf8.RuneCountInString(line[:off]), Message: what, Fix: "retype it"})
			return true
		}
	}
	return false
}

// bare returns a YAML line without its comment, and with each quoted byte replaced by x.
func bare(line string) string {
	b := []byte(line)
	quote := byte(0)
	before := byte(' ')
	for i, c := range b {
		switch {
		case quote != 0:
			b[i] = 'x'
			if c == quote {
				quote = 0
			}
		case c == '#' && before == ' ':
			return string(b[:i])
		case (c == '"' || c == '\'') && strings.IndexByte(" [{,", before) >= 0:
			quote = c
		}
		before = c
	}
	return string(b)
}
