package route

import (
	"bytes"
	"strings"

	"roost/internal/core"
)

// Places is a set of the parts of a response in which a node may issue a key.
type Places uint8

const (
	InCookie   Places = 1 << iota // the cookie that the key consists of
	InField                       // the header field with the key's name
	InLocation                    // the URL in Location
	InBody                        // the value of BodyName in the first MaxIssued bytes
)

const (
	// MaxIssued is the number of bytes at the start of a response body that are searched for keys.
	MaxIssued = 4096
	// maxIssuedValue limits the bytes from the end of a name to the end of its value.
	maxIssuedValue = 512
)

// MayBeNew reports whether a key that is issued in places may have been chosen by the client, and is recalled from other
// balancers if it is unknown (core.Key.MayBeNew). A cookie always comes from a node. A key that no node can issue is
// recalled only if the setting requires it.
func MayBeNew(places Places, setting core.NewKeys) bool {
	return places != InCookie && (places != 0 || setting == core.NewKeysByLoad)
}

// IssuedIn returns the places from which a key can be learned. A key with a look_up is a group, which
// no node issues.
func IssuedIn(p *core.KeyProgram) (places Places) {
	if p.Lookup != nil {
		return 0
	}
	for i := range p.Ops {
		switch p.Ops[i].From {
		case core.FromCookie:
			places |= InCookie
		case core.FromField:
			places |= InField
		case core.FromPath, core.FromURL, core.FromSegment:
			places |= InLocation
		case core.FromCapture, core.FromQuery:
			places |= InLocation | InBody
		case core.FromJSON:
			places |= InBody
		}
	}
	if len(p.Ops) > 1 {
		places &= InLocation // only a URL can supply several parts
	}
	return places
}

// HasKey reports whether p, which consists of a cookie or header field, gives key for a request with the
// given value in p's field. It uses the spare capacity of key as scratch.
func HasKey(p *core.KeyProgram, value string, key []byte) bool {
	if name := CookieOf(p); name != "" {
		value = cookie(value, name)
	}
	own, ok := KeyOf(p, value, key[len(key):])
	return ok && string(own) == string(key)
}

// BodyName returns the name under which a response body issues a key.
func BodyName(p *core.KeyProgram) string {
	op := &p.Ops[0]
	if op.From == core.FromJSON {
		return op.Name[strings.LastIndexByte(op.Name, '.')+1:]
	}
	return op.Name
}

// FindIssued returns the first key at or after the offset from that the start of a response body has in one of the forms
// "NAME": "text", "NAME": 123, ?NAME=text and &NAME=text. It does not parse the body, which may wrap its
// JSON in events or packets. The key is appended to scratch[:0]. next is the offset from which to search for
// a further key, or 0 if no key was found.
//
// searched is the length of the body before its last piece, and complete is true if the body ends here.
func FindIssued(p *core.KeyProgram, body string, from, searched int, complete bool, scratch []byte) (key []byte, next int) {
	name := BodyName(p)
	for at := max(searched-len(name)-maxIssuedValue, from, 1); at < len(body); at++ {
		i := strings.Index(body[at:], name)
		if i < 0 {
			break
		}
		at += i
		rest := body[at+len(name):]
		rest = rest[:min(len(rest), maxIssuedValue)]
		ends := complete && len(rest) < maxIssuedValue
		var short bool
		switch key = scratch[:0]; body[at-1] {
		case '"':
			key, short = appendIssuedMember(key, rest)
		case '?', '&':
			key, short = appendIssuedParam(key, rest, ends)
		}
		if short && !complete && len(rest) < maxIssuedValue {
			break // the result must not depend on how the body is split
		}
		if len(key) == 0 {
			continue
		}
		if p.Decode && body[at-1] == '"' && p.Ops[0].From == core.FromJSON {
			key = decodeFrom(key, 0)
		}
		if key, ok := finishKey(p, key); ok {
			return key, at + len(name)
		}
	}
	return nil, 0
}

// appendIssuedMember appends the string or whole number that follows a member's name, if there is one.
// short is true if rest ends within the value.
func appendIssuedMember(dst []byte, rest string) (_ []byte, short bool) {
	const space = " \t\r\n"
	rest, quoted := strings.CutPrefix(rest, `"`)
	rest, named := strings.CutPrefix(strings.TrimLeft(rest, space), ":")
	if !quoted || !named {
		return nil, false
	}
	rest, quoted = strings.CutPrefix(strings.TrimLeft(rest, space), `"`)
	for i := range len(rest) {
		switch c := rest[i]; {
		case c == '"', !quoted && (c < '0' || c > '9'):
			if bytes.IndexByte(dst, '\\') >= 0 {
				return nil, false
			}
			return dst, false
		case c == '\\' && strings.HasPrefix(rest[i+1:], "/"): // PHP escapes slashes
		default:
			dst = append(dst, c)
		}
	}
	return nil, true
}

// appendIssuedParam is like appendIssuedMember, for a query parameter. ends is true if the body ends with rest.
func appendIssuedParam(dst []byte, rest string, ends bool) (_ []byte, short bool) {
	value, named := strings.CutPrefix(rest, "=")
	if !named {
		return nil, false
	}
	if end := strings.IndexAny(value, "&#\"'<>\\ \t\r\n"); end >= 0 {
		value = value[:end]
	} else if !ends {
		return nil, true
	}
	dst, _ = appendDecoded(dst, value)
	return dst, false
}

// FollowLocation turns r into the GET that a client would send for a Location (RFC 3986, 5.2). The target
// of a relative URL is built in scratch, whose unused part is returned.
func FollowLocation(r *core.Request, location string, scratch []byte) (unused []byte) {
	target, _, _ := strings.Cut(location, "#")
	if scheme, rest, ok := strings.Cut(target, "//"); ok && (scheme == "" || equalFold(scheme, "http:") || equalFold(scheme, "https:")) {
		end := strings.IndexAny(rest, "/?")
		if end < 0 {
			end = len(rest)
		}
		r.Host = rest[:end]
		r.Path = "/"
		target = rest[end:]
	}
	if !strings.HasPrefix(target, "/") {
		base := r.Path
		if target != "" && target[0] != '?' {
			base = base[:strings.LastIndexByte(base, '/')+1]
		}
		for target = strings.TrimPrefix(target, "./"); strings.HasPrefix(target, "../") && len(base) > 1; target = target[len("../"):] {
			base = base[:strings.LastIndexByte(base[:len(base)-1], '/')+1]
		}
		scratch = append(append(scratch[:0], base...), target...)
		target = r.Scratch.Text(scratch)
	}
	r.Method = "GET"
	r.Target = target
	r.Body = nil
	r.First = ""
	return scratch[len(scratch):]
}
