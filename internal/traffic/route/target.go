package route

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
)

// ParseRewrite compiles the new target for the requests that m matches: a path, which may be
// followed by a query. In it, * and {CAPTURE} stand for what they matched. Errors are of type
// *SyntaxError.
func ParseRewrite(text string, m *core.Match) (*core.Template, error) {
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
func ParseLocation(text string, m *core.Match) (*core.Template, error) {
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
	origin, err := parseBraces(text[:end], 0, "URL", func(name string, off int) (core.KeyOp, error) {
		switch name {
		case "scheme":
			return core.KeyOp{From: core.FromScheme}, nil
		case "host":
			return core.KeyOp{From: core.FromHost}, nil
		}
		return core.KeyOp{}, errorAt(off, fixedSite)
	})
	if err != nil {
		return nil, err
	}
	if !strings.HasPrefix(text[end:], "/") {
		origin = append(origin, core.KeyOp{Name: "/"})
	}
	return parseTarget(text, end, origin, m)
}

// inQuery is the KeyOp.End of a placeholder in the query of a target.
const inQuery = 1

// parseTarget compiles text[off:], and appends the result to ops.
func parseTarget(text string, off int, ops []core.KeyOp, m *core.Match) (*core.Template, error) {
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
		parsed, err := parseBraces(part, off, "target", func(name string, off int) (core.KeyOp, error) { return targetCapture(name, off, m) })
		if err != nil {
			return nil, err
		}
		ops = append(ops, parsed...)
		off = off + len(part) + 1
		if !more {
			break
		}
		if lacking := patternWithout(m, func(seg core.Segment) bool { return seg.Rest }); lacking != "" {
			return nil, errorAt(off-1, "* stands for the rest of the path, but the pattern %s does not end in *", lacking)
		}
		if slices.Contains(ops, core.KeyOp{From: core.FromRest}) {
			return nil, errorAt(off-1, "* may appear only once")
		}
		ops = append(ops, core.KeyOp{From: core.FromRest})
	}
	separator := "?"
	if strings.Contains(target, "?") {
		separator = "&"
	}
	ops = append(ops, core.KeyOp{From: core.FromRawQuery, Name: separator})
	if hasFragment {
		if i := strings.IndexAny(fragment, "{}*"); i >= 0 {
			return nil, errorAt(len(text)-len(fragment)+i, "a fragment cannot have placeholders")
		}
		ops = append(ops, core.KeyOp{Name: "#" + fragment})
	}
	literals := ""
	for i := range ops {
		if op := &ops[i]; op.From == core.FromLiteral {
			op.Name = escapeNonASCII(op.Name)
			literals += op.Name
		} else if strings.Contains(literals, "?") {
			op.End = inQuery
		}
	}
	if path, _, _ := strings.Cut(literals, "?"); strings.HasPrefix(text, "/") && (hasDots(path) || strings.HasPrefix(path, "///")) {
		return nil, errorAt(0, `with empty placeholders, the target would have a "." or ".." segment, or begin with two slashes`)
	}
	return &core.Template{Text: text, Ops: ops}, nil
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

func targetCapture(name string, off int, m *core.Match) (core.KeyOp, error) {
	names := Captures(m.Paths)
	name = strings.TrimSuffix(name, "...")
	slot := slices.Index(names, name)
	if slot < 0 {
		return core.KeyOp{}, &SyntaxError{Off: off, Msg: fmt.Sprintf("%q is not a capture of the route's path", name), Got: name, Known: names}
	}
	if lacking := patternWithout(m, func(seg core.Segment) bool { return seg.Capture == slot }); lacking != "" {
		return core.KeyOp{}, errorAt(off, "the pattern %s has no capture {%s}", lacking, name)
	}
	return core.KeyOp{From: core.FromCapture, Index: slot, Name: name}, nil
}

// patternWithout returns the text of a pattern of m in which no segment satisfies f, or "".
func patternWithout(m *core.Match, f func(core.Segment) bool) string {
	for i := range m.Paths {
		if p := m.Paths[i]; !slices.ContainsFunc(p.Segments, f) {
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
func AppendTarget(dst []byte, t *core.Template, m *core.Match, r *core.Request, scheme string) (_ []byte, ok bool) {
	start := len(dst)
	dst, at := AppendUnchecked(dst, t, m, r, scheme)
	path := dst[at:]
	if end := bytes.IndexAny(path, "?#"); end >= 0 {
		path = path[:end]
	}
	lacksHost := r.Host == "" && slices.Contains(t.Ops, core.KeyOp{From: core.FromHost})
	if lacksHost || (len(path) > 1 && (path[1] == '/' || path[1] == '\\')) || hasDots(path) {
		return dst[:start], false
	}
	return dst, true
}

// IsPlainPath reports whether every rewrite of a request's path is safe, so that AppendUnchecked
// suffices. Most paths are plain.
func IsPlainPath(r *core.Request) bool {
	for i, c := range []byte(r.Target) {
		switch {
		case c > '\\': // most bytes are lower-case letters
		case c == '?':
			return true
		case c == '/', c == '.':
			if i > 0 && r.Target[i-1] == '/' {
				return false
			}
		case c == '%', c == ';', c == '\\', c == '#':
			return false
		}
	}
	return true
}

// AppendUnchecked is like AppendTarget, for a request whose result is known to be safe. path is the
// index in the result at which the path begins.
func AppendUnchecked(dst []byte, t *core.Template, m *core.Match, r *core.Request, scheme string) (_ []byte, path int) {
	raw := strings.TrimSuffix(r.Target[:len(r.Target)-len(r.Query)], "?")
	var pattern []core.Segment
	if len(m.Paths) > 0 {
		pattern = m.Paths[r.Pattern].Segments
	}
	start := len(dst)
	for i := range t.Ops {
		switch op := &t.Ops[i]; op.From {
		case core.FromLiteral:
			dst = append(dst, op.Name...)
		case core.FromScheme:
			dst = append(dst, scheme...)
		case core.FromHost:
			if KeepsPort(t, i) {
				dst = append(dst, r.Host...)
			} else {
				dst = append(dst, WithoutPort(r.Host)...)
			}
		case core.FromRawQuery:
			if r.Query != "" {
				dst = append(append(dst, op.Name[0]), r.Query...)
			}
		case core.FromRest:
			rest, found := rawSegments(raw, max(len(pattern)-1, 0))
			if !found && op.End != inQuery && len(dst) > start+1 { // /a/* has matched /a, so /b/* yields /b
				dst = bytes.TrimSuffix(dst, []byte("/"))
			}
			dst = appendRaw(dst, rest, op.End == inQuery)
		case core.FromCapture:
			at := slices.IndexFunc(pattern, func(seg core.Segment) bool { return seg.Capture == op.Index })
			part, _ := rawSegments(raw, at)
			if !pattern[at].Rest {
				part, _, _ = strings.Cut(part, "/")
			}
			dst = appendRaw(dst, part, op.End == inQuery)
		}
	}
	path = start
	if dst[path] != '/' { // skip the scheme and the host
		path += bytes.Index(dst[path:], []byte("://")) + len("://")
		for path < len(dst) && dst[path] != '/' && dst[path] != '?' && dst[path] != '#' {
			path++
		}
	}
	// If a matched part begins with a slash, it takes the place of the leading one.
	if len(dst) > path+1 && dst[path] == '/' && dst[path+1] == '/' {
		dst = slices.Delete(dst, path, path+1)
	}
	return dst, path
}

// KeepsPort reports whether the {host} at index i of t includes the request's port. A port belongs to
// its scheme, so t must keep the scheme too, and its path must follow directly.
func KeepsPort(t *core.Template, i int) bool {
	return t.Ops[0].From == core.FromScheme && strings.HasPrefix(t.Ops[i+1].Name, "/")
}

// RemovesPrefix reports whether the path of a rewrite is /*.
func RemovesPrefix(t *core.Template) bool {
	return t.Ops[0].Name == "/" && t.Ops[1].From == core.FromRest &&
		(t.Ops[2].From == core.FromRawQuery || strings.HasPrefix(t.Ops[2].Name, "?"))
}

// NeedsSlash reports whether r is a GET or HEAD for the prefix that rt's rewrite removes, such as /code
// for /code/*. The node would serve its root, whose relative links lead out of the prefix unless the
// client's URL ends in a slash.
func NeedsSlash(rt *core.Route, r *core.Request) bool {
	if len(rt.Match.Paths) == 0 || !RemovesPrefix(rt.Rewrite) || (r.Method != "GET" && r.Method != "HEAD") {
		return false
	}
	return strings.Count(r.Path, "/") < len(rt.Match.Paths[r.Pattern].Segments) &&
		!strings.HasPrefix(r.Path, "//") && !strings.HasPrefix(r.Path, `/\`) // browsers would read these as another site
}

// AppendWithSlash appends the request's target with a slash after its path.
func AppendWithSlash(dst []byte, r *core.Request) []byte {
	path, _, _ := strings.Cut(r.Target, "?")
	dst = append(append(dst, path...), '/')
	if r.Query != "" {
		dst = append(append(dst, '?'), r.Query...)
	}
	return dst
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
