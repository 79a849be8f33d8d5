package route

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"roost/internal/core"
)

// SyntaxError describes an error in a pattern or key, and its position.
type SyntaxError struct {
	Off   int      // byte offset of the error
	Msg   string   // description of the error
	Got   string   // the unknown word, if that is the error
	Known []string // valid alternatives to Got
}

func (e *SyntaxError) Error() string { return e.Msg }

func errorAt(off int, format string, args ...any) error {
	return &SyntaxError{Off: off, Msg: fmt.Sprintf(format, args...)}
}

// MaxText limits the length of a pattern or a key's text, because longer ones add work to every
// request. It is far more than real configurations need.
const MaxText = 1024

// ParsePattern compiles a path pattern. Each slash-separated segment is a literal, a choice
// (a|b) or a capture {name}. The last segment may also be {name...}, which captures the rest of the path, or *, which
// matches the preceding path and everything below it. Literals may be percent-encoded or not.
// Errors are of type *SyntaxError.
func ParsePattern(text string) ([]core.Segment, error) {
	if !strings.HasPrefix(text, "/") {
		return nil, missingSlash(text)
	}
	if i := strings.Index(text, ",/"); i >= 0 {
		return nil, errorAt(i, "write several paths as a list: [ /a, /b ]")
	}
	if len(text) > MaxText {
		return nil, errorAt(MaxText, "a path pattern has at most %d bytes", MaxText)
	}
	var segs []core.Segment
	captures := 0
	for off, more := 1, true; more; {
		var part string
		part, _, more = strings.Cut(text[off:], "/")
		seg, err := parseSegment(part, off, segs)
		if err != nil {
			return nil, err
		}
		if seg.Rest && seg.Name == "" && more {
			return nil, errorAt(off, "* matches all paths below, so nothing can follow it; write {name} for one segment")
		}
		if seg.Rest && more {
			return nil, errorAt(off, "{%s...} matches the rest of the path, so nothing can follow it", seg.Name)
		}
		seg.Capture = -1
		if seg.Name != "" {
			if captures == core.MaxCaptures {
				return nil, errorAt(off, "a path pattern has at most %d captures", core.MaxCaptures)
			}
			seg.Capture = captures
			captures++
		}
		segs = append(segs, seg)
		off += len(part) + 1
	}
	return segs, nil
}

// missingSlash returns an error, with a suggested fix, for a pattern that does not begin with a
// slash.
func missingSlash(text string) error {
	switch {
	case text == "*" || text == "**":
		return errorAt(0, "a path pattern begins with a slash; write /* for all paths")
	case strings.HasPrefix(text, "*"):
		return errorAt(0, "a path pattern begins with a slash, and cannot match suffixes: it compares whole segments; write path_regex in place of path, as in '\\.php$'")
	case strings.HasPrefix(text, "^") || strings.HasPrefix(text, "~"):
		return errorAt(0, "a path pattern begins with a slash and is not a regular expression; write path_regex in place of path")
	}
	if text != "" && strings.IndexByte("/.:(", text[len(text)-1]) < 0 && !strings.ContainsAny(text, "`(: ") {
		return errorAt(0, "a path pattern begins with a slash; write /%s", text)
	}
	return errorAt(0, "a path pattern begins with a slash")
}

// foreignSyntax matches segments written in the syntax of another router, a framework or a regular
// expression. It is read-only.
var foreignSyntax = regexp.MustCompile(`^\[{1,2}(?:\.{3})?\w+\]{1,2}$|^:\w+[(?*+]|^<.*>$|\(\?|\[\^|\]\+|\.\+|\\[dws]|.\$$`)

func parseSegment(part string, off int, before []core.Segment) (seg core.Segment, err error) {
	switch name := strings.Trim(part, ":<>"); {
	case part == "*" || part == "**":
		return core.Segment{Rest: true}, nil
	case isName(name) && (part == ":"+name || part == "<"+name+">"): // syntax of Express, Rails and Flask
		part = "{" + name + "}"
	case strings.HasPrefix(part, "{"):
	case foreignSyntax.MatchString(part):
		return seg, errorAt(off, "%q is not valid in a path pattern; write {name} for one segment, or {name...} for the rest; for a regular expression, write path_regex", part)
	case strings.Contains(part, "*"):
		return seg, errorAt(off+strings.IndexByte(part, '*'), "* cannot match part of a segment; write it as the last segment, as in /api/* for /api and all paths below, or write {name} for one segment; for a regular expression, write path_regex")
	}
	if strings.HasPrefix(part, "(") && strings.HasSuffix(part, ")") && strings.Contains(part, "|") {
		return parseChoice(part[1:len(part)-1], off+1)
	}
	name, ok := strings.CutPrefix(part, "{")
	if !ok {
		seg.Literal, err = parseLiteral(part, off)
		return seg, err
	}
	name, rest, ok := strings.Cut(name, "}")
	switch {
	case !ok:
		return seg, errorAt(off, "this brace is never closed in its segment")
	case rest != "":
		return seg, errorAt(off+len(part)-len(rest), "a capture must be a whole segment; put a slash here, or capture the segment and extract a part with a regex")
	}
	seg.Name, seg.Rest = strings.CutSuffix(name, "...")
	if !isName(seg.Name) {
		if bare, _, _ := strings.Cut(strings.Trim(seg.Name, "*+?"), ":"); bare != seg.Name && isName(bare) {
			return seg, errorAt(off+1, "%q is not a valid capture name, and a capture always matches any segment; write {%s}, or {%s...} for the rest", seg.Name, bare, bare)
		}
		return seg, errorAt(off+1, "%q is not a valid capture name; use letters, digits and _", seg.Name)
	}
	if isSource(seg.Name) {
		return seg, errorAt(off+1, "%s is reserved for another part of a request in keys; give the capture another name", seg.Name)
	}
	for i := range before {
		if before[i].Name == seg.Name {
			return seg, errorAt(off+1, "{%s} appears twice", seg.Name)
		}
	}
	return seg, nil
}

// parseChoice parses the alternatives between the parentheses of a segment.
func parseChoice(list string, off int) (core.Segment, error) {
	choices := strings.Split(list, "|")
	for i, text := range choices {
		if text == "" {
			return core.Segment{}, errorAt(off, "an alternative cannot be empty; write a list of paths instead")
		}
		var err error
		choices[i], err = parseLiteral(text, off)
		if err != nil {
			return core.Segment{}, err
		}
		off += len(text) + 1
	}
	return core.Segment{Literal: strings.Join(choices, "|"), Choice: true}, nil
}

func parseLiteral(part string, off int) (string, error) {
	var b strings.Builder
	for i := range len(part) {
		switch c := part[i]; {
		case c == '{' || c == '}':
			return "", errorAt(off+i, "a capture must be a whole segment, as in /a/{name}/b")
		case c == '?' || c == '#':
			return "", errorAt(off+i, "a path ends before %q; to match a query, write match.query", c)
		case c <= ' ' || c == 0x7f:
			return "", errorAt(off+i, "a path cannot contain spaces or control characters; write %%%02X", c)
		case c >= 0x80: // clients send such bytes percent-encoded
			fmt.Fprintf(&b, "%%%02X", c)
		case c == '%':
			if _, ok := hexOctet(part[i+1:]); !ok {
				return "", errorAt(off+i, "%% must be followed by two hex digits; a percent sign itself is %%25")
			}
			b.WriteByte(c)
		default:
			b.WriteByte(c)
		}
	}
	if b.Len() == 0 {
		return "", nil
	}
	literal := normalize(b.String())
	if hasDotSegment(literal) {
		return "", errorAt(off, `paths with "." or ".." match no pattern`)
	}
	return literal, nil
}

// Captures lists the capture names of a route's patterns, by slot.
func Captures(patterns []core.Pattern) []string {
	var names []string
	for _, p := range patterns {
		for _, seg := range p.Segments {
			if seg.Capture >= len(names) {
				names = append(names, seg.Name)
			}
		}
	}
	return names
}

// AddPattern compiles a path pattern and adds it to those of m. Errors are of type *SyntaxError.
func AddPattern(m *core.Match, text string) error {
	segs, err := ParsePattern(text)
	if err != nil {
		return err
	}
	names := Captures(m.Paths)
	for i := range segs {
		if seg := &segs[i]; seg.Capture >= 0 {
			if !slices.Contains(names, seg.Name) {
				names = append(names, seg.Name)
			}
			seg.Capture = slices.Index(names, seg.Name)
		}
	}
	if len(names) > core.MaxCaptures {
		return errorAt(0, "the paths of a route have at most %d different captures", core.MaxCaptures)
	}
	m.Paths = append(m.Paths, core.Pattern{Segments: segs, Text: text})
	return nil
}

// ParseHost compiles a host pattern and returns it in the form that Match.Hosts holds. A pattern is
// a name, an address, or "*." followed by a name. The wildcard matches all subdomains of the name,
// but not the name itself. Errors are of type *SyntaxError.
func ParseHost(text string) (string, error) {
	name := strings.ToLower(text)
	if _, rest, ok := strings.Cut(name, "://"); ok {
		host, _, _ := strings.Cut(rest, "/")
		return "", errorAt(0, "a host must not include a scheme; write %s", host)
	}
	if name == "*" || name == "_" {
		return "", errorAt(0, "* is only allowed before a name, as in *.example.com; to match any host, leave this out")
	}
	if strings.HasPrefix(name, ".") && len(name) > 1 && name[1] != '.' {
		return "", errorAt(0, "write *%s for the subdomains, and another route for %s itself", name, name[1:])
	}
	if a, err := netip.ParseAddr(strings.Trim(name, "[]")); err == nil && a.Zone() == "" {
		return a.String(), nil
	}
	star := 0
	if strings.HasPrefix(name, "*.") {
		star = 2
	}
	name = strings.TrimSuffix(name, ".")
	if len(name) <= star || len(name) > 255 {
		return "", errorAt(0, "a host is a name such as example.com, an address, or *.example.com")
	}
	for i := star; i < len(name); i++ {
		c := name[i]
		switch {
		case c == ':':
			return "", errorAt(i, "the port of a host is not compared; leave it out")
		case c == '*':
			return "", errorAt(i, "* is only allowed at the start, as in *.example.com")
		case c == '.' && (i == star || name[i-1] == '.'):
			return "", errorAt(i, "this host name has an empty label")
		case c >= 0x80:
			return "", errorAt(i, "write the name as clients send it, in Punycode (xn--...)")
		case c != '-' && c != '.' && c != '_' && (c < 'a' || c > 'z') && (c < '0' || c > '9'):
			return "", errorAt(i, "%q is not allowed in a host", c)
		}
	}
	return name, nil
}

// isName reports whether s is letters, digits and underscores, and does not begin with a digit.
func isName(s string) bool {
	for i := range len(s) {
		c := s[i]
		if c != '_' && (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (i == 0 || c < '0' || c > '9') {
			return false
		}
	}
	return s != ""
}
