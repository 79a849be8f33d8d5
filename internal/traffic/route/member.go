package route

// A route's match can name members of a JSON body. Unlike a key, such a member decides which pool and
// which restrictions apply, so the balancer and the node must read the same value. Parsers differ in
// which of two equal names wins, and in whether letter case matters. The search therefore reads the
// whole body, and reports a fault wherever parsers could disagree.

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"roost/internal/core"
)

const (
	// MaxMemberPath limits the length of a member's path in a match.
	MaxMemberPath = 128
	// MaxMemberValue limits the length of a value in a match.
	MaxMemberValue = 1024
	// maxMemberName is longer than any spelling of a path in another letter case.
	maxMemberName = MaxMemberPath * utf8.UTFMax
)

// MemberKind classifies the value of a member.
type MemberKind uint8

const (
	MemberAbsent MemberKind = iota // missing or null
	MemberFalse                    // the literal false
	MemberText                     // a string, a number or true
	MemberOther                    // an object, an array, or a text longer than MaxMemberValue
)

// Member is the value at a path in a body. Text is set for MemberFalse and MemberText.
type Member struct {
	Kind MemberKind
	Text []byte
}

// Members holds the members of a body that routes match.
type Members interface {
	Member(path string) Member
}

// BodyFault is the reason why a body cannot be matched against routes.
type BodyFault uint8

const (
	NoBodyFault    BodyFault = iota
	BodyInvalid              // it is not exactly one JSON object or array
	BodyAmbiguous            // a member or its parent is repeated, or written in another letter case
	BodyTooComplex           // it exceeds maxJSONDepth or maxJSONSteps
	BodyTooLarge             // it exceeds MaxBodyScan
	BodyEncoded              // its header fields announce compression, or an unsupported character set
	BodyStopped              // the scan was stopped before the end of the body
)

// CheckMemberPath checks the path of a member in a match. Errors are of type *SyntaxError.
func CheckMemberPath(path string) error {
	switch {
	case path == "":
		return errorAt(0, "the member has no name")
	case strings.HasPrefix(path, "$.") || strings.HasPrefix(path, "."):
		return errorAt(0, "a JSON path must begin with a member name; write for example params.org")
	case strings.HasPrefix(path, "json:"):
		return errorAt(0, "write the path without json:")
	case len(path) > MaxMemberPath:
		return errorAt(MaxMemberPath, "a member's path can have at most %d bytes", MaxMemberPath)
	}
	return nil
}

// matchesMembers reports whether body meets all conditions. body is nil for a request without one.
func matchesMembers(conditions []core.MemberMatch, body Members) bool {
	for i := range conditions {
		var m Member
		if body != nil {
			m = body.Member(conditions[i].Path)
		}
		if !matchesMember(&conditions[i], m) {
			return false
		}
	}
	return true
}

func matchesMember(c *core.MemberMatch, m Member) bool {
	switch {
	case m.Kind == MemberAbsent:
		return c.Absent
	case c.Any, m.Kind == MemberFalse && c.Absent:
		return true
	}
	return m.Kind != MemberOther && slices.ContainsFunc(c.Values, func(v string) bool { return v == string(m.Text) })
}

// memberSearch finds the member at a path, and checks that no other member could be taken for it.
type memberSearch struct {
	path string
	Member
	found     bool
	capturing bool

	depth  int // depth of the innermost container on the path
	levels [maxJSONDepth + 1]memberLevel
	name   []byte // the current member's name, up to maxMemberName bytes
}

// memberLevel is the position of a search in one container.
type memberLevel struct {
	pathLevel
	parents uint64 // bit n is set after a member whose name is n+1 parts of the path
}

func (m *memberSearch) addName(text []byte) {
	m.name = append(m.name, text[:min(len(text), maxMemberName-len(m.name))]...)
}

// beginValue is called with the first byte of each value in the containers that m follows. ok is
// false if the value makes the body ambiguous.
func (m *memberSearch) beginValue(c byte, inArray bool) (_ interest, ok bool) {
	if m.depth == 0 {
		return m.enter(0), true
	}
	level := &m.levels[m.depth]
	if inArray {
		m.name = strconv.AppendUint(m.name[:0], uint64(level.index), 10)
		level.index++
	}
	want := m.path[level.offset:]
	n, similar := similarPrefix(want, m.name)
	switch {
	case !similar:
		return ignore, true
	case want[:n] != string(m.name):
		return ignore, false
	case n == len(want):
		return m.beginMember(c)
	}
	parent := uint64(1) << (strings.Count(want[:n], ".") % 64)
	if level.parents&parent != 0 {
		return ignore, false
	}
	level.parents |= parent
	if !isContainer(c) {
		return ignore, true
	}
	return m.enter(int(level.offset) + n + 1), true
}

func (m *memberSearch) enter(offset int) interest {
	m.depth++
	m.levels[m.depth] = memberLevel{pathLevel: pathLevel{offset: uint16(offset)}}
	return enter
}

// beginMember handles the value at the end of the path.
func (m *memberSearch) beginMember(c byte) (_ interest, ok bool) {
	if m.found {
		return ignore, false
	}
	m.found = true
	switch {
	case c == 'n':
		return ignore, true
	case isContainer(c):
		m.Kind = MemberOther
		return ignore, true
	case c == 'f':
		m.Kind = MemberFalse
	default:
		m.Kind = MemberText
	}
	m.capturing = true
	return capture, true
}

// add takes the next part of the captured value.
func (m *memberSearch) add(text []byte) {
	if len(m.Text)+len(text) > MaxMemberValue {
		m.Member = Member{Kind: MemberOther, Text: m.Text[:0]}
		m.capturing = false
		return
	}
	m.Text = append(m.Text, text...)
}

// similarPrefix reports whether some parser could take name for path[:n], which consists of whole
// parts of the path. Go's encoding/json ignores letter case, and parsers in C may end a name at NUL.
func similarPrefix(path string, name []byte) (n int, ok bool) {
	if end := bytes.IndexByte(name, 0); end >= 0 {
		name = name[:end]
	}
	for len(name) > 0 {
		got, gotSize := utf8.DecodeRune(name)
		want, wantSize := utf8.DecodeRuneInString(path[n:])
		if wantSize == 0 || !sameLetter(got, want) {
			return 0, false
		}
		name = name[gotSize:]
		n += wantSize
	}
	return n, n == len(path) || path[n] == '.'
}

// sameLetter reports whether two characters are equal under Unicode's case folding or case mapping.
// The Kelvin sign is then a k, and the long s an s.
func sameLetter(a, b rune) bool {
	if a < utf8.RuneSelf && b < utf8.RuneSelf {
		return lower(byte(a)) == lower(byte(b))
	}
	for r := unicode.SimpleFold(a); r != a; r = unicode.SimpleFold(r) {
		if r == b {
			return true
		}
	}
	return unicode.ToUpper(unicode.ToLower(a)) == unicode.ToUpper(unicode.ToLower(b))
}

// EncodesBody reports whether a header field tells a node to decode the body before it parses it.
// The node would then read another text than the scan. name must have no surrounding white space.
func EncodesBody(name, value string) bool {
	if equalFold(name, "content-encoding") {
		return value != "" && !equalFold(value, "identity")
	}
	if !equalFold(name, "content-type") {
		return false
	}
	for param := range strings.SplitSeq(value, ";") {
		key, charset, _ := strings.Cut(param, "=")
		if equalFold(strings.Trim(key, " \t"), "charset") && !extendsASCII(strings.Trim(charset, " \t\"")) {
			return true
		}
	}
	return false
}

// IsJSONType reports whether a Content-Type names a kind of JSON, such as application/problem+json or application/x-amz-json-1.1.
func IsJSONType(contentType string) bool {
	mediaType, _, _ := strings.Cut(contentType, ";")
	for ; len(mediaType) >= len("json"); mediaType = mediaType[1:] {
		if equalFold(mediaType[:len("json")], "json") {
			return true
		}
	}
	return false
}

// IsCompression reports whether a Content-Encoding names a common compression format.
func IsCompression(coding string) bool {
	return equalFold(coding, "gzip") || equalFold(coding, "deflate") || equalFold(coding, "br") || equalFold(coding, "zstd")
}

// extendsASCII reports whether charset is a common one that writes ASCII as ASCII, and nothing else.
func extendsASCII(charset string) bool {
	return equalFold(charset, "utf-8") || equalFold(charset, "utf8") || equalFold(charset, "us-ascii") || equalFold(charset, "iso-8859-1")
}
