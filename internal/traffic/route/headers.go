package route

import (
	"bytes"
	"errors"
	"net/netip"
	"slices"
	"strings"

	"roost/internal/core"
)

// maxValue limits the text of a header value. Content security policies are the longest in
// practice, and servers accept about 8 KiB per field.
const maxValue = 8 << 10

// ParseHeaderRule compiles the name of a header rule, which has a leading + if the rule appends.
// Errors are of type *SyntaxError.
func ParseHeaderRule(text string) (core.HeaderRule, error) {
	name, appends := strings.CutPrefix(text, "+")
	off := len(text) - len(name)
	switch {
	case name == "":
		return core.HeaderRule{}, errorAt(off, "the header has no name")
	case name[0] == '-':
		return core.HeaderRule{}, errorAt(off, `to remove a header, write %s: ""`, name[1:])
	}
	if err := checkToken("header", name, off); err != nil {
		return core.HeaderRule{}, err
	}
	for _, own := range []string{"connection", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "content-length",
		"upgrade", "http2-settings", "expect", "sec-websocket-key", "sec-websocket-accept"} {
		if SameField(name, own) {
			return core.HeaderRule{}, errorAt(off, "%s cannot be changed, because it controls framing or the connection; Roost writes it itself, also for WebSockets", name)
		}
	}
	return core.HeaderRule{Name: name, Append: appends}, nil
}

// ParseValue compiles a header value. It is literal text, with the placeholders of a key and with
// {request_id} and {scheme}. Errors are of type *SyntaxError.
func ParseValue(text string, sc Scope) (core.Template, error) {
	if len(text) > maxValue {
		return core.Template{}, errorAt(maxValue, "a header value has at most %d bytes", maxValue)
	}
	if i := strings.IndexFunc(text, func(r rune) bool { return r < 0x80 && isControl(byte(r)) }); i >= 0 {
		return core.Template{}, errorAt(i, "a header value cannot contain line breaks or control characters")
	}
	ops, err := parseBraces(text, 0, "value", sc.valueSource)
	return core.Template{Text: text, Ops: ops}, err
}

func (sc Scope) valueSource(name string, off int) (core.KeyOp, error) {
	switch {
	case slices.Contains(sc.Captures, name):
	case SameField(name, "request_id"):
		return core.KeyOp{From: core.FromRequestID}, nil
	case equalFold(name, "scheme"):
		return core.KeyOp{From: core.FromScheme}, nil
	case strings.HasPrefix(strings.TrimSpace(name), `"`):
		return core.KeyOp{}, errorAt(off-1, "braces enclose a part of the request; write {{ and }} for braces in the value")
	}
	op, err := sc.source(name, off, true)
	if se, ok := errors.AsType[*SyntaxError](err); ok && se.Got == name {
		se.Known = append(se.Known, "request_id", "scheme")
	}
	if err == nil && (op.From == core.FromBytes || op.From == core.FromMQTT || op.From == core.FromJSON || op.From == core.FromConversation) {
		return op, errorAt(off, "a header cannot use {%s}, because it is not in the request's head", name)
	}
	return op, err
}

// UsesSource reports whether a value of the rules has a part from the given source.
func UsesSource(h *core.HeaderRules, from core.KeySource) bool {
	for _, rule := range slices.Concat(h.Request, h.Response) {
		for _, value := range rule.Values {
			if slices.ContainsFunc(value.Ops, func(op core.KeyOp) bool { return op.From == from }) {
				return true
			}
		}
	}
	return false
}

// Facts holds what header values can use.
type Facts struct {
	Request *core.Request
	ID      *core.RequestID
	Scheme  string // as the client used it, possibly towards a trusted proxy
	Now     int64  // Unix seconds
}

// EditFields applies rules to the HTTP/1.1 field lines in dst[start:].
//
// A rule that sets a field removes the existing ones even if it has no value for this request, so
// that a client cannot supply its own.
func EditFields(dst []byte, start int, rules []core.HeaderRule, f *Facts) []byte {
	if start < len(dst) {
		dst = RemoveFields(dst, start, rules)
	}
next:
	for i := range rules {
		rule := &rules[i]
		line := len(dst)
		dst = append(append(dst, rule.Name...), ": "...)
		for j := range rule.Values {
			var ok bool
			if dst, ok = appendValue(dst, &rule.Values[j], f); ok {
				dst = append(dst, "\r\n"...)
				continue next
			}
		}
		if len(rule.Values) > 0 && equalFold(rule.Name, "host") { // a request must have a Host field
			dst = append(append(dst, f.Request.Host...), "\r\n"...)
		} else {
			dst = dst[:line]
		}
	}
	return dst
}

// RemoveFields removes the field lines in dst[start:] that the rules set or remove.
func RemoveFields(dst []byte, start int, rules []core.HeaderRule) []byte {
	kept := start
	for at := start; at < len(dst); {
		line := dst[at : at+bytes.IndexByte(dst[at:], '\n')+1]
		if !isReplaced(line, rules) {
			if kept != at {
				copy(dst[kept:], line)
			}
			kept += len(line)
		}
		at += len(line)
	}
	return dst[:kept]
}

func isReplaced(line []byte, rules []core.HeaderRule) bool {
	for i := range rules {
		if n := len(rules[i].Name); n < len(line) && line[n] == ':' && !rules[i].Append && SameField(line[:n], rules[i].Name) {
			return true
		}
	}
	return false
}

// SameField reports whether some server reads two field names as one. Letter case is ignored, and all
// punctuation is equal: CGI and WSGI turn a dash into an underscore, PHP also a dot, and lighttpd any
// character that is not a letter or a digit.
func SameField[T string | []byte](a T, b string) bool {
	if len(a) != len(b) {
		return false
	}
	for i := len(a) - 1; i >= 0; i-- { // names often share a prefix
		if a[i] != b[i] && foldField(a[i]) != foldField(b[i]) {
			return false
		}
	}
	return true
}

func foldField(c byte) byte {
	switch {
	case (c|0x20)-'a' < 26:
		return c | 0x20
	case c-'0' < 10:
		return c
	}
	return '-'
}

// appendValue appends the value of t. It appends nothing and reports false if a part is missing,
// would be truncated, or contains a line break or another control character.
func appendValue(dst []byte, t *core.Template, f *Facts) (_ []byte, ok bool) {
	start := len(dst)
	for i := range t.Ops {
		at := len(dst)
		switch op := &t.Ops[i]; op.From {
		case core.FromLiteral:
			dst = append(dst, op.Name...)
		case core.FromScheme:
			dst = append(dst, f.Scheme...)
		case core.FromRequestID:
			dst = f.ID.AppendTo(dst)
		case core.FromClientIP:
			dst = AppendAddr(dst, f.Request.Client)
		case core.FromField: // may be longer than a key, and the parser has checked it
			dst = append(dst, field(f.Request, op.Index)...)
		case core.FromURL: // may also be longer than a key, and the parser has checked it
			dst = append(dst, f.Request.Target...)
		default:
			dst = slices.Grow(dst, core.MaxKey)
			part, ok := appendPart(dst[at:], op, f.Request, f.Now)
			if ok && len(part) < core.MaxKey && !slices.ContainsFunc(part, isControl) {
				dst = append(dst, part...)
			}
		}
		if len(dst) == at {
			return dst[:start], false
		}
	}
	return dst, true
}

// AppendAddr appends an address without its zone, and an IPv4-mapped one as IPv4. It appends nothing
// for the zero address. It is about twice as fast as netip.Addr.AppendTo for IPv4.
func AppendAddr(dst []byte, a netip.Addr) []byte {
	if !a.Is4() {
		return a.Unmap().WithZone("").AppendTo(dst)
	}
	for _, n := range a.As4() {
		switch {
		case n >= 100:
			dst = append(dst, '0'+n/100, '0'+n/10%10, '0'+n%10, '.')
		case n >= 10:
			dst = append(dst, '0'+n/10, '0'+n%10, '.')
		default:
			dst = append(dst, '0'+n, '.')
		}
	}
	return dst[:len(dst)-1]
}

func isControl(c byte) bool { return (c < ' ' && c != '\t') || c == 0x7f }

// ReplacesHost reports whether a rule sets or removes a request's Host or X-Forwarded-Host. The port in the
// client's host then does not belong to the host that nodes get, so no X-Forwarded-Port may be derived from it.
func ReplacesHost(h *core.HeaderRules) bool {
	for i := range h.Request {
		rule := &h.Request[i]
		if !rule.Append && (SameField(rule.Name, "host") || SameField(rule.Name, "x-forwarded-host")) {
			return true
		}
	}
	return false
}
