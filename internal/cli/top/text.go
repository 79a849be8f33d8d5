package top

import (
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/rivo/uniseg"
)

// style is decoration only. A frame conveys the same information without it.
type style uint8

const (
	plain style = iota
	dim
	bold
	good
	warn
	bad
	accent
	selected
)

type span struct {
	text  string
	style style
}

// line is a row of the screen, or part of a row. All its text has been escaped by [style.of].
type line []span

func (st style) of(text string) line { return line{{escape(text), st}} }

func (st style) repeat(text string, n int) line { return st.of(strings.Repeat(text, max(n, 0))) }

func gap(n int) line { return plain.repeat(" ", n) }

func join(parts ...line) line { return slices.Concat(parts...) }

// escape uses Go escape sequences for control characters, invisible characters, and characters
// whose width varies between terminals.
func escape(text string) string {
	if isASCII(text) {
		return text
	}
	const maxBytes = 12 // per grapheme; more combining marks would spill into other rows
	var b strings.Builder
	for text != "" {
		char, rest, width, _ := uniseg.FirstGraphemeClusterInString(text, -1)
		first, _ := utf8.DecodeRuneInString(char)
		if width < 1 || width > 2 || len(char) > maxBytes || unicode.IsMark(first) || !utf8.ValidString(char) || strings.ContainsFunc(char, unsafeRune) {
			char = strconv.QuoteToASCII(char)
			char = char[1 : len(char)-1]
		}
		b.WriteString(char)
		text = rest
	}
	return b.String()
}

// isASCII reports whether text has only printable ASCII characters, which take one column each.
func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
}

func unsafeRune(r rune) bool {
	skinTone := r >= 0x1f3fb && r <= 0x1f3ff
	return !unicode.IsPrint(r) || skinTone || unicode.In(r, unicode.Variation_Selector, unicode.Regional_Indicator, unicode.Other_Default_Ignorable_Code_Point)
}

func (l line) String() string {
	var b strings.Builder
	for _, s := range l {
		b.WriteString(s.text)
	}
	return strings.TrimRight(b.String(), " ")
}

func (l line) width() (columns int) {
	for _, s := range l {
		if isASCII(s.text) { // far cheaper, and the overview measures thousands of names per frame
			columns += len(s.text)
		} else {
			columns += uniseg.StringWidth(s.text)
		}
	}
	return columns
}

// split splits l after at most n columns.
func (l line) split(n int) (head, tail line) {
	for i, s := range l {
		for rest := s.text; rest != ""; {
			_, next, width, _ := uniseg.FirstGraphemeClusterInString(rest, -1)
			if n -= width; n < 0 {
				return join(l[:i], line{{s.text[:len(s.text)-len(rest)], s.style}}), join(line{{rest, s.style}}, l[i+1:])
			}
			rest = next
		}
	}
	return l, nil
}

// last returns at most the last n columns of l.
func (l line) last(n int) line {
	over := l.width() - n
	_, tail := l.split(over)
	if tail.width() > n {
		_, tail = l.split(over + 1)
	}
	return tail
}

// left aligns l to the left, padded or truncated to exactly n columns.
func (l line) left(n int) line {
	if n <= 0 {
		return nil
	}
	if l.width() > n {
		head, _ := l.split(n - 1)
		l = join(head, dim.of("…"))
	}
	return join(l, gap(n-l.width()))
}

func (l line) right(n int) line { return join(gap(n-l.width()), l).left(n) }

// name is like left, but truncates in the middle, because names often differ only at the end.
func (l line) name(n int) line {
	if l.width() > n {
		head, _ := l.split(n / 3)
		l = join(head, dim.of("…"), l.last(n-head.width()-1))
	}
	return l.left(n)
}

// spread aligns a to the left and b to the right of n columns, truncating a if necessary.
func spread(a, b line, n int) line { return join(a.left(n-b.width()-1), gap(1), b) }

// joinFitting joins the leading parts that fit in n columns.
func joinFitting(n int, parts ...line) (l line) {
	for _, p := range parts {
		if l.width()+p.width() > n {
			break
		}
		l = join(l, p)
	}
	return l
}

// wrap breaks l into lines of at most n columns, between words where it can.
func (l line) wrap(n int) (lines []line) {
	for {
		head, tail := l.split(max(n, 2))
		if tail == nil {
			return append(lines, l)
		}
		end := &head[len(head)-1]
		if rest, ok := strings.CutPrefix(tail[0].text, " "); ok {
			tail[0].text = rest
		} else if i := strings.LastIndexByte(end.text, ' '); i > 0 {
			end.text, tail[0].text = end.text[:i], end.text[i+1:]+tail[0].text
		}
		lines = append(lines, head)
		l = tail
	}
}

// hanging wraps text to n columns, with prefix before the first line and the others indented to match.
func hanging(prefix, text line, n int) (lines []line) {
	for i, l := range text.wrap(n - prefix.width()) {
		lines = append(lines, join(when(i == 0, prefix).left(prefix.width()), l))
	}
	return lines
}

// padOrTruncate truncates or pads lines to n lines.
func padOrTruncate(lines []line, n int) []line {
	out := make([]line, max(n, 0))
	copy(out, lines)
	return out
}

func indent(n int, lines []line) (indented []line) {
	for _, l := range lines {
		indented = append(indented, join(gap(n), l))
	}
	return indented
}
