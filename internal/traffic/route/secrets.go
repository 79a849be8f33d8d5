package route

import (
	"slices"
	"strings"

	"roost/internal/core"
)

// IsSecretKey reports whether a key of the route could be used to impersonate a client. That is the
// case if the key comes from a cookie or a token, or contains a value whose name suggests a
// credential. It is enough to pass the prefix of the key that will be shown. r may be nil.
func IsSecretKey[T string | []byte](r *core.Route, key T) bool {
	for i := 0; r != nil && i < len(r.Keys); i++ {
		for j := range r.Keys[i].Ops {
			switch op := &r.Keys[i].Ops[j]; op.From {
			case core.FromCookie, core.FromJWT:
				return true
			case core.FromPath:
				if HasSecretCapture(r) {
					return true
				}
			case core.FromURL: // a regular expression may have removed the name of a parameter
				if HasSecretCapture(r) || r.Keys[i].Regexp != nil || hasSecretParam(key) {
					return true
				}
			case core.FromField, core.FromQuery, core.FromJSON, core.FromMQTT, core.FromCapture:
				if namesSecret(op.Field) || namesSecret(op.Name) {
					return true
				}
			}
		}
	}
	return false
}

// hasSecretParam reports whether a URL has a query parameter whose name suggests a credential.
func hasSecretParam[T string | []byte](url T) bool {
	name := 0 // start of the current parameter's name; 0 outside of names
	for i := range len(url) {
		switch c := url[i]; {
		case c == '?' || c == '&':
			name = i + 1
		case c == '=' && name > 0:
			if decodesToSecret(url[name:i]) {
				return true
			}
			name = 0
		}
	}
	return false
}

// decodesToSecret reports whether a percent-encoded name suggests a credential.
func decodesToSecret[T string | []byte](raw T) bool {
	var buf [64]byte
	name := buf[:0]
	for i := 0; i < len(raw) && len(name) < len(buf); i++ {
		c := raw[i]
		if v, ok := hexOctet(raw[i+1:]); c == '%' && ok {
			c = v
			i += 2
		}
		name = append(name, c)
	}
	return namesSecret(name)
}

// IsSecretParam reports whether the query parameter with the given raw name may hold a credential:
// its name suggests so, or the route reads a JWT from it. r may be nil.
func IsSecretParam(r *core.Route, raw string) bool {
	if decodesToSecret(raw) {
		return true
	}
	for i := 0; r != nil && i < len(r.Keys); i++ {
		for j := range r.Keys[i].Ops {
			if t := &r.Keys[i].Ops[j].Token; t.From == core.FromQuery && decodesTo(raw, t.Name) {
				return true
			}
		}
	}
	return false
}

// IsSecretField reports whether a header's name suggests that a configured value is a credential.
// It errs on the side of hiding more than IsSecretParam does.
func IsSecretField(name string) bool {
	name = strings.ToLower(name)
	return namesSecret(name) ||
		slices.ContainsFunc([]string{"key", "sign", "cred", "jwt", "hmac", "pass"}, func(word string) bool { return strings.Contains(name, word) })
}

// HasSecretCapture reports whether a pattern of the route has a capture whose name suggests a credential. r may be nil.
func HasSecretCapture(r *core.Route) bool {
	var checked [core.MaxCaptures]string // the patterns of a long list repeat a few names
	for n := 0; r != nil && n < len(r.Match.Paths); n++ {
		pattern := r.Match.Paths[n].Segments
		for i := range pattern {
			seg := &pattern[i]
			if seg.Capture < 0 || seg.Name == checked[seg.Capture] {
				continue
			}
			if namesSecret(seg.Name) {
				return true
			}
			checked[seg.Capture] = seg.Name
		}
	}
	return false
}

// CapturesSecret reports whether a normalized path matches any of the listener's routes that have
// a capture whose name suggests a credential.
func CapturesSecret(lv *core.ListenerView, path string) bool {
	r := core.Request{Path: path}
	captures := func(rt *core.Route, c candidate) bool { return matchesPaths(&rt.Match, c, &r) && HasSecretCapture(rt) }
	if lv.ByPath == nil {
		return slices.ContainsFunc(lv.Routes, func(rt *core.Route) bool { return captures(rt, withAllPatterns(0, rt)) })
	}
	var paths pathCandidates
	paths.find(lv.ByPath, path, false)
	for c, ok := paths.seek(0); ok; c, ok = paths.seek(c.place + 1) {
		if rt := lv.Routes[c.place]; len(rt.Match.Paths) > 0 && captures(rt, c) {
			return true
		}
	}
	return false
}

// IsSecretSegment reports whether a pattern of the route captures the i-th segment of a path under
// a name that suggests a credential. r may be nil.
func IsSecretSegment(r *core.Route, i int) bool {
	for n := 0; r != nil && n < len(r.Match.Paths); n++ {
		pattern := r.Match.Paths[n].Segments
		if seg := &pattern[min(i, len(pattern)-1)]; (i < len(pattern) || seg.Rest) && namesSecret(seg.Name) {
			return true
		}
	}
	return false
}

func namesSecret[T string | []byte](name T) bool {
	words := [...]string{"auth", "cookie", "token", "sess", "secret", "passw", "apikey", "api-key"}
	for i := range len(name) {
		for _, word := range words {
			if lower(name[i]) == word[0] && i+len(word) <= len(name) && SameField(name[i:i+len(word)], word) {
				return true
			}
		}
	}
	return SameField(name, "sid")
}
