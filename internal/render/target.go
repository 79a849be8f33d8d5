package render

import (
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// target is a rewrite, or the destination of a redirect, in a form that both programs can build. The
// client's query follows it.
type target struct {
	match *core.Match
	parts []targetPart
}

type targetPart struct {
	from    core.KeySource // FromLiteral, FromScheme, FromHost, FromCapture or FromRest
	text    string         // for FromLiteral
	segment int            // index in the pattern, for FromCapture and FromRest
	// bare is set for a rest that follows the target's first slash. Otherwise a rest includes the
	// slash before it, so that /a/* to /b/* turns /a into /b.
	bare     bool
	withPort bool // for FromHost
}

const complexTarget = "only a path of plain text, whole segments and a final * is supported"

// simpleTarget converts t for the requests that match m. ok is false if t has a query, a fragment or
// unusual characters, or a placeholder that is only a part of a segment.
func simpleTarget(t *core.Template, m *core.Match) (_ *target, ok bool) {
	pattern := pathOf(m).Segments
	out := &target{match: m}
	if n := len(t.Ops); n < 2 || t.Ops[n-1].From != core.FromRawQuery || t.Ops[n-1].Name != "?" {
		return nil, false
	}
	ops := t.Ops[:len(t.Ops)-1]
	written := ""
	for i, op := range ops {
		part := targetPart{from: op.From, text: op.Name}
		switch op.From {
		case core.FromLiteral:
			if !isPlain(op.Name, "/._~:@=%+,-") {
				return nil, false
			}
			written += op.Name
		case core.FromScheme, core.FromHost:
			part.withPort = op.From == core.FromHost && route.KeepsPort(t, i)
			written += "x"
		case core.FromCapture, core.FromRest:
			part.segment = len(pattern) - 1
			if op.From == core.FromCapture {
				part.segment = captureAt(pattern, op.Index)
			}
			isLast := i == len(ops)-1
			if part.segment < 0 || !strings.HasSuffix(written, "/") || (!isLast && (pattern[part.segment].Rest || !strings.HasPrefix(ops[i+1].Name, "/"))) {
				return nil, false
			}
			if pattern[part.segment].Rest {
				_, path, _ := strings.Cut(written[strings.Index(written, "//")+1:], "/")
				part.from = core.FromRest
				part.bare = written == "/" || (written[0] != '/' && strings.Count(path, "/") == 1)
				if !part.bare {
					out.parts[i-1].text = strings.TrimSuffix(out.parts[i-1].text, "/")
				}
			}
			written += "x"
		default:
			return nil, false
		}
		out.parts = append(out.parts, part)
	}
	return out, true
}

// source returns an expression for the raw paths from which the target can be built. Other paths
// could leave the new prefix or name another site, and must be rejected. group wraps the expression
// for a segment of the pattern.
func (t *target) source(group func(segment int, expr string) string) string {
	return rawPath(t.match, func(i int, s core.Segment) string {
		switch {
		case !s.Rest:
			return `/(?!\x5c)` + group(i, `[^/?]+`)
		case t.parts[len(t.parts)-1].bare:
			return `(?:/|(?![^?]))(?![/\x5c])` + group(i, `[^?]*`)
		}
		return group(i, `(?:/[^?]*)?`)
	})
}

// prefixWithoutSlash returns an expression for the raw paths that r redirects to the same path with a
// slash, as route.NeedsSlash does, or "" if there are none. It applies to requests that r matches.
func prefixWithoutSlash(r *core.Route) string {
	segments := len(pathOf(&r.Match).Segments) - 1
	if segments < 1 || !route.RemovesPrefix(r.Rewrite) || pathOf(&r.Match).Segments[segments].Capture >= 0 {
		return ""
	}
	return `(?!/[/\x5c])` + strings.Repeat(`/[^/?]*`, segments)
}

// text joins the parts of the target, as converted by f.
func (t *target) text(f func(targetPart) string) string {
	var b strings.Builder
	for _, part := range t.parts {
		b.WriteString(f(part))
	}
	return b.String()
}
