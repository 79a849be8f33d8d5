package route

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"roost"
)

// ParseRewrite compiles the new target for the requests that m matches: a path, which may be
// followed by a query. In it, * and {CAPTURE} stand for what they matched. Errors are of type
// *SyntaxError.
func ParseRewrite(text string, m *roost.Match) (*roost.Template, error) {
	if !strings.HasPrefix(text, "/") {
		return nil, errorAt(0, "a new path begins with a slash; /* removes the part that the route's path matched before its *")
	}
	if i := strings.IndexByte(text, '#'); i >= 0 {
		return nil, errorAt(i, "a request has no fragment; write %%23 for a # in the path")
	}
	return parseTarget(text, 0, nil, m)
}

// ParseLocation is like ParseRewrite, for the destination of a redirect. That may also be a URL, in
// which {scheme} and {host} are those of the request.
func ParseLocation(text string, m *roost.Match) (*roost.Template, error) {
	if strings.HasPrefix(text, "/") {
		return parseTarget(text, 0, nil, m)
	}
	scheme, rest, ok := strings.Cut(text, "://")
	if !ok || !slices.Contains([]string{"http", "https", "{scheme}"}, strings.ToLower(scheme)) {
		return nil, errorAt(0, "a redirect leads to a path or a URL, such as /new/* or https://{host}/*")
	}
	end := len(scheme) + len("://") + strings.IndexAny(rest+"/", "/?#")
	if end == len(scheme)+len("://") {
		return nil, errorAt(end, "the URL has no host")
	}
	const fixedSite = "only {scheme} and {host} may come before the path, so that clients cannot choose another site"
	if i := strings.IndexFunc(text[:end], func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '*' || r == '\\' }); i >= 0 {
		if text[i] == '*' {
			return nil, errorAt(i, fixedSite+"; write /*")
		}
		return nil, errorAt(i, "this character is not allowed in a host")
	}
	origin, err := parseBraces(text[:end], 0, "URL", func(name string, off int) (roost.KeyOp, error) {
		switch name {
		case "scheme":
			return roost.KeyOp{From: roost.FromScheme}, nil
		case "host":
			return roost.KeyOp{From: roost.FromHost}, nil
		}
		return roost.KeyOp{}, errorAt(off, fixedSite)
	})
	if err != nil {
		return nil, err
	}
	if !strings.HasPrefix(text[end:], "/") {
		origin = append(origin, roost.KeyOp{Name: "/"})
	}
	return parseTarget(text, end, origin, m)
}

// parseTarget compiles text[off:], and appends the result to ops.
func parseTarget(text string, off int, ops []roost.KeyOp, m *roost.Match) (*roost.Template, error) {
	if len(text) > MaxText {
		return nil, errorAt(MaxText, "a target has at most %d bytes", MaxText)
	}
	if err := checkTargetText(text[off:], off); err != nil {
		return nil, err
	}
	target, fragment, hasFragment := strings.Cut(text[off:], "#")
	for more, rest := true, target; more; {
		var part string
		part, rest, more = strings.Cut(rest, "*")
		parsed, err := parseBraces(part, off, "target", func(name string, off int) (roost.KeyOp, error) { return targetCapture(name, off, m) })
		if err != nil {
			return nil, err
		}
		ops, off = append(ops, parsed...), off+len(part)+1
		if !more {
			break
		}
		if lacking := patternWithout(m, func(seg roost.Segment) bool { return seg.Rest }); lacking != "" {
			return nil, errorAt(off-1, "* stands for the rest of the path, but the pattern %s does not end in *", lacking)
		}
		if slices.Contains(ops, roost.KeyOp{From: roost.FromRest}) {
			return nil, errorAt(off-1, "* may appear only once")
		}
		ops = append(ops, roost.KeyOp{From: roost.FromRest})
	}
	separator := "?"
	if strings.Contains(target, "?") {
		separator = "&"
	}
	ops = append(ops, roost.KeyOp{From: roost.FromRawQuery, Name: separator})
	if hasFragment {
		if i := strings.IndexAny(fragment, "{}*"); i >= 0 {
			return nil, errorAt(len(text)-len(fragment)+i, "a fragment cannot have placeholders")
		}
		ops = append(ops, roost.KeyOp{Name: "#" + fragment})
	}
	for i := range ops {
		if ops[i].From == roost.FromLiteral {
			ops[i].Name = escapeNonASCII(ops[i].Name)
		}
	}
	return &roost.Template{Text: text, Ops: ops}, nil
}

// checkTargetText checks the literal text of a target, which starts at offset off.
func checkTargetText(text string, off int) error {
	for i := range len(text) {
		_, isEscape := hexOctet(text[i+1:])
		switch c := text[i]; {
		case c <= ' ' || c == 0x7f || c == '\\':
			return errorAt(off+i, "a target cannot contain spaces, backslashes or control characters; write %%%02X", c)
		case c == '%' && !isEscape:
			return errorAt(off+i, "%% must be followed by two hex digits; a percent sign itself is %%25")
		case c == '$' && i+1 < len(text) && '0' <= text[i+1] && text[i+1] <= '9':
			return errorAt(off+i, "there are no numbered groups; write * for the rest of the path, or {name} for a capture")
		}
	}
	if strings.HasPrefix(text, "//") {
		return errorAt(off+1, "a path begins with one slash")
	}
	if hasDots(text[:strings.IndexAny(text+"?", "?#")]) {
		return errorAt(off, `a target cannot have "." or ".." segments`)
	}
	return nil
}

func escapeNonASCII(s string) string {
	var b []byte
	for _, c := range []byte(s) {
		if c >= 0x80 {
			b = appendEscape(b, c)
		} else {
			b = append(b, c)
		}
	}
	return string(b)
}

func appendEscape(dst []byte, c byte) []byte { return append(dst, '%', upperHex[c>>4], upperHex[c&15]) }

func targetCapture(name string, off int, m *roost.Match) (roost.KeyOp, error) {
	names := Captures(m.Path, m.Paths...)
	name = strings.TrimSuffix(name, "...")
	slot := slices.Index(names, name)
	if slot < 0 {
		return roost.KeyOp{}, &SyntaxError{Off: off, Msg: fmt.Sprintf("%q is not a capture of the route's path", name), Got: name, Known: names}
	}
	if lacking := patternWithout(m, func(seg roost.Segment) bool { return seg.Capture == slot }); lacking != "" {
		return roost.KeyOp{}, errorAt(off, "the pattern %s has no capture {%s}", lacking, name)
	}
	return roost.KeyOp{From: roost.FromCapture, Index: slot, Name: name}, nil
}

// patternWithout returns the text of a pattern of m in which no segment satisfies f, or "".
func patternWithout(m *roost.Match, f func(roost.Segment) bool) string {
	for i := range m.PathCount() {
		if p := m.PathAt(i); !slices.ContainsFunc(p.Path, f) {
			return p.Text
		}
	}
	return ""
}

// AppendTarget appends the target that t yields for a request that matched m. The parts of the
// path are copied as the client sent them, because clients may sign their URLs.
//
// ok is false if the result would be unsafe: a dot segment could leave the new prefix, and a client
// would take two leading slashes for the start of a host.
func AppendTarget(dst []byte, t *roost.Template, m *roost.Match, r *roost.Request, scheme string) (_ []byte, ok bool) {
	path := strings.TrimSuffix(r.Target[:len(r.Target)-len(r.Query)], "?")
	pattern := m.PathAt(int(r.Pattern)).Path
	start, inQuery := len(dst), false
	for i := range t.Ops {
		switch op := &t.Ops[i]; op.From {
		case roost.FromLiteral:
			dst, inQuery = append(dst, op.Name...), inQuery || strings.IndexByte(op.Name, '?') >= 0
		case roost.FromScheme:
			dst = append(dst, scheme...)
		case roost.FromHost:
			if r.Host == "" {
				return dst[:start], false
			}
			dst = append(dst, WithoutPort(r.Host)...)
		case roost.FromRawQuery:
			if r.Query != "" {
				dst = append(append(dst, op.Name...), r.Query...)
			}
		case roost.FromRest:
			rest, found := rawSegments(path, max(len(pattern)-1, 0))
			if !found && !inQuery && len(dst) > start+1 { // /a/* has matched /a, so /b/* yields /b
				dst = bytes.TrimSuffix(dst, []byte("/"))
			}
			dst = appendRaw(dst, rest, inQuery)
		case roost.FromCapture:
			at := slices.IndexFunc(pattern, func(seg roost.Segment) bool { return seg.Capture == op.Index })
			part, _ := rawSegments(path, at)
			if !pattern[at].Rest {
				part, _, _ = strings.Cut(part, "/")
			}
			dst = appendRaw(dst, part, inQuery)
		}
	}
	return checkTarget(dst, start)
}

// checkTarget checks the path of the target or URL in dst[start:]. If a matched part begins with a
// slash and follows the leading slash, checkTarget removes the leading one.
func checkTarget(dst []byte, start int) (_ []byte, ok bool) {
	at := start
	if dst[at] != '/' {
		at += bytes.Index(dst[at:], []byte("://")) + len("://")
		end := bytes.IndexAny(dst[at:], "/?#")
		if end < 0 {
			return dst, true
		}
		at += end
	}
	if len(dst) > at+1 && dst[at+1] == '/' && dst[at] == '/' {
		dst = slices.Delete(dst, at, at+1)
	}
	path := dst[at:]
	ok = len(path) < 2 || path[1] != '/' && path[1] != '\\'
	suspect := false
	for i, c := range path {
		if c == '?' || c == '#' {
			path = path[:i]
			break
		}
		suspect = suspect || c == '.' || c == '%'
	}
	if !ok || suspect && hasDots(path) {
		return dst[:start], false
	}
	return dst, true
}

// rawSegments returns a raw path from its i-th segment on. Normalization keeps all slashes, so i is
// also the index in the pattern.
func rawSegments(path string, i int) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(path, "/")
	for ; ok && i > 0; i-- {
		_, rest, ok = strings.Cut(rest, "/")
	}
	if !ok {
		return "", false
	}
	return rest, true
}

// appendRaw appends a part of a path. In a query, it escapes the bytes that would end the value or
// change it.
func appendRaw(dst []byte, part string, inQuery bool) []byte {
	if !inQuery {
		return append(dst, part...)
	}
	for i := range len(part) {
		if c := part[i]; c == '&' || c == '+' || c == ';' || c == '=' {
			dst = appendEscape(dst, c)
		} else {
			dst = append(dst, c)
		}
	}
	return dst
}

// WithoutPort returns an authority without its port. Unlike Hostname, it keeps brackets.
func WithoutPort(host string) string {
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		return host[:i]
	}
	return host
}
