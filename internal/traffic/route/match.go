package route

import (
	"strings"

	"roost"
)

// Match returns the first of the listener's routes that matches r, or nil. It sets r.Path and
// r.Query from r.Target, and sets r.Captures for the returned route.
func Match(lv *roost.ListenerView, r *roost.Request) *roost.Route {
	r.Path, r.Query, _ = strings.Cut(r.Target, "?")
	r.Path = normalize(r.Path)
	host, dotted := Hostname(r.Host), false
	if lv.ByHost != nil {
		return matchIndexed(lv, r, host)
	}
	for _, rt := range lv.Routes {
		m := &rt.Match
		if (matchesHost(m.Host, host) || m.Hosts != nil && matchesAny(m.Hosts, host)) && matchesRest(m, r, &dotted) {
			return rt
		}
	}
	clear(r.Captures[:])
	return nil
}

// matchIndexed uses the host index to find the same route that a linear search would.
func matchIndexed(lv *roost.ListenerView, r *roost.Request, host string) *roost.Route {
	var c candidates
	c.find(lv.ByHost, host)
	dotted := false
	for {
		span, until := c.earliest()
		if span < 0 {
			clear(r.Captures[:])
			return nil
		}
		for s := &c.spans[span]; s.From < s.To && c.places[s.From] <= until; s.From++ {
			rt := lv.Routes[c.places[s.From]]
			m := &rt.Match
			if (span > 0 || matchesHost(m.Host, host) || matchesAny(m.Hosts, host)) && matchesRest(m, r, &dotted) {
				return rt
			}
		}
	}
}

// matchesRest matches everything except the host. On success it sets r.Captures. It sets *dotted
// once it finds a dot segment in the path, which no pattern matches.
func matchesRest(m *roost.Match, r *roost.Request, dotted *bool) bool {
	if !matchesMethod(m.Methods, r.Method) || !matchesFields(m.Fields, r) {
		return false
	}
	if m.Text == "" {
		clear(r.Captures[:])
		return true
	}
	if *dotted {
		return false
	}
	n, ok := matchesPath(m.Path, r.Path, &r.Captures)
	if ok {
		*dotted = hasDotSegment(r.Path)
	}
	if !ok || *dotted {
		return false
	}
	clear(r.Captures[n:])
	return true
}

// Hostname returns the host of an authority, without the port, the brackets of an IPv6 address, or
// the trailing dot of a fully qualified name (RFC 3986, 3.2.2).
func Hostname(host string) string {
	if strings.HasPrefix(host, "[") {
		if i := strings.IndexByte(host, ']'); i > 0 {
			return host[1:i]
		}
		return host
	}
	if i := strings.IndexByte(host, ':'); i >= 0 && strings.IndexByte(host[i+1:], ':') < 0 {
		host = host[:i]
	}
	return strings.TrimSuffix(host, ".")
}

// matchesAny reports whether any of the patterns matches host.
func matchesAny(patterns []string, host string) bool {
	for _, pattern := range patterns {
		if matchesHost(pattern, host) {
			return true
		}
	}
	return false
}

// matchesHost reports whether host matches a lower-case pattern, as returned by ParseHost.
func matchesHost(pattern, host string) bool {
	if pattern == "" {
		return true
	}
	if suffix, ok := strings.CutPrefix(pattern, "*"); ok {
		cut := len(host) - len(suffix)
		return cut > 0 && equalFold(host[cut:], suffix)
	}
	return equalFold(host, pattern)
}

// matchesMethod reports whether methods allows method. GET also matches HEAD, which requests the
// same resource without its content (RFC 9110, 9.3.2) and so belongs on the same home.
func matchesMethod(methods []string, method string) bool {
	for _, m := range methods {
		if m == method || m == "GET" && method == "HEAD" {
			return true
		}
	}
	return len(methods) == 0
}

func matchesFields(fields []roost.FieldMatch, r *roost.Request) bool {
	for i := range fields {
		f := &fields[i]
		if r.Has&(1<<f.Want) == 0 || f.Exact != "" && r.Want[f.Want] != f.Exact {
			return false
		}
	}
	return true
}

// matchesPath matches path against pattern and fills captures in order. n is the number of
// captures, and is valid only if ok is true. A single-segment capture is never empty, but {name...}
// may be. A trailing star also matches the path before its slash.
func matchesPath(pattern []roost.Segment, path string, captures *[roost.MaxCaptures]string) (n int, ok bool) {
	rest, more := strings.CutPrefix(path, "/")
	for i := range pattern {
		seg := &pattern[i]
		if star := seg.Rest && seg.Capture < 0; star || !more {
			return n, star && (more || i > 0)
		}
		part := rest
		if seg.Rest {
			more = false
		} else {
			part, rest, more = strings.Cut(rest, "/")
		}
		if seg.Capture < 0 {
			if part != seg.Literal {
				return n, false
			}
			continue
		}
		if part == "" && !seg.Rest {
			return n, false
		}
		captures[seg.Capture] = part
		n++
	}
	return n, !more
}

// equalFold compares two strings, ignoring ASCII case. strings.EqualFold is unsuitable because it
// folds Unicode, where the Kelvin sign equals k.
func equalFold(a, b string) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range len(a) {
		if a[i] != b[i] && lower(a[i]) != lower(b[i]) {
			return false
		}
	}
	return true
}

func lower(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		return c + ('a' - 'A')
	}
	return c
}
