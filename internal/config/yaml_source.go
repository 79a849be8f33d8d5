package config

import (
	"iter"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// The value of a scalar shows neither where YAML has folded its lines, nor that a comment has ended it. This file
// finds the value's characters in the lines of the file.

const (
	blanks       = " \t"
	blockStyles  = yaml.LiteralStyle | yaml.FoldedStyle
	quotedStyles = yaml.SingleQuotedStyle | yaml.DoubleQuotedStyle
)

// sourceChar is a character of a scalar, and its place in the file.
type sourceChar struct {
	off        int // in the scalar's value
	line       int // 1-based
	start, end int // byte offsets in that line; an escape has several characters
}

// after returns the rest of c's line.
func (d *decoder) after(c sourceChar) string { return d.lines[c.line-1][c.end:] }

// sourceChars yields the characters of scalar n, except for white space. It ends early if the file has another text
// there, as for a node that the decoder has made. It yields nothing for a flag.
func (d *decoder) sourceChars(n *yaml.Node) iter.Seq[sourceChar] {
	return func(yield func(sourceChar) bool) {
		if d.flags != nil || n.Line < 1 || n.Line > len(d.lines) {
			return
		}
		s := scalarScanner{lines: d.lines, style: n.Style, line: n.Line, rest: d.lines[n.Line-1]}
		s.skipToText(n.Column)
		for off, r := range n.Value {
			if strings.ContainsRune(spaces, r) {
				continue
			}
			s.skipSpace()
			got, size := s.peek()
			if size == 0 || got != r {
				return
			}
			start := len(d.lines[s.line-1]) - len(s.rest)
			if !yield(sourceChar{off: off, line: s.line, start: start, end: start + size}) {
				return
			}
			s.rest = s.rest[size:]
		}
	}
}

// atSource returns v for a diagnostic that points to byte off of its text, on whichever line that is.
func (d *decoder) atSource(v value, off int) value {
	for c := range d.sourceChars(v.n) {
		if c.off == off {
			return d.atByte(v, c.line, c.start)
		}
	}
	return v.atOffset(off)
}

// atByte returns v for a diagnostic that points to a byte of a line.
func (d *decoder) atByte(v value, line, off int) value {
	v.n = &yaml.Node{Kind: yaml.ScalarNode, Line: line, Column: 1 + utf8.RuneCountInString(d.lines[line-1][:off])}
	return v.atOffset(0)
}

// scalarScanner reads a scalar as it is written in the file.
type scalarScanner struct {
	lines []string
	style yaml.Style
	line  int    // 1-based
	rest  string // the unread part of that line
}

// skipToText moves past the scalar's anchor, tag, and opening quote or block header, which begin at column.
func (s *scalarScanner) skipToText(column int) {
	for range column - 1 {
		_, size := utf8.DecodeRuneInString(s.rest)
		s.rest = s.rest[size:]
	}
	for s.rest != "" && strings.IndexByte("&!#", s.rest[0]) >= 0 {
		end := strings.IndexAny(s.rest, blanks)
		if end < 0 || s.rest[0] == '#' {
			end = len(s.rest)
		}
		s.rest = s.rest[end:]
		s.skipSpace()
	}
	if s.style&blockStyles != 0 {
		s.rest = ""
	} else if s.style&quotedStyles != 0 && s.rest != "" {
		s.rest = s.rest[1:]
	}
}

// skipSpace moves to the next character that is not white space, or to the end of the file.
func (s *scalarScanner) skipSpace() {
	for {
		r, size := s.peek()
		switch {
		case size > 0 && strings.ContainsRune(spaces, r):
			s.rest = s.rest[size:]
		case size == 0 && s.line < len(s.lines):
			s.rest = s.lines[s.line]
			s.line++
		default:
			return
		}
	}
}

// peek returns the next character and its size in the file. The size is 0 at the end of a line.
func (s *scalarScanner) peek() (r rune, size int) {
	if s.style&yaml.SingleQuotedStyle != 0 && strings.HasPrefix(s.rest, "''") {
		return '\'', 2
	}
	if s.style&yaml.DoubleQuotedStyle == 0 || !strings.HasPrefix(s.rest, `\`) {
		return utf8.DecodeRuneInString(s.rest)
	}
	if s.rest == `\` { // YAML's own continuation
		return ' ', 1
	}
	if i := strings.IndexByte("0e \t/N_LP", s.rest[1]); i >= 0 { // the escapes that Go lacks (YAML 1.2, 5.7)
		return []rune("\x00\x1b \t/\u0085\u00a0\u2028\u2029")[i], 2
	}
	r, _, tail, err := strconv.UnquoteChar(s.rest, '"')
	if err != nil {
		return utf8.RuneError, 1
	}
	return r, len(s.rest) - len(tail)
}
