package forwardauth

import (
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/route"
)

// Grant holds what the 2xx response of a service adds to a request and to its response. The zero value
// is empty. Its size is bounded by the limit for response heads.
type Grant struct {
	Fields  []byte // field lines for the node
	Cookies []byte // Set-Cookie lines for the client
}

// maxKept is the largest buffer that Reset keeps. It fits a few large tokens.
const maxKept = 32 << 10

// Reset empties g for another request.
func (g *Grant) Reset() {
	if cap(g.Fields)+cap(g.Cookies) > maxKept {
		*g = Grant{}
	}
	g.Fields = g.Fields[:0]
	g.Cookies = g.Cookies[:0]
}

// Add takes the cookies, and the fields with the given names, from a 2xx response. A repeated field
// stays repeated.
func (g *Grant) Add(names []string, h *h1.Head, text string) {
	for i := range h.Fields {
		name, value := h.Fields[i].Name.In(text), h.Fields[i].Value.In(text)
		if sameFold(name, "Set-Cookie") {
			g.Cookies = h1.AppendField(g.Cookies, "Set-Cookie", value)
			continue
		}
		for _, n := range names {
			if sameFold(name, n) {
				g.Fields = h1.AppendField(g.Fields, n, value)
				break
			}
		}
	}
}

// sameFold is stricter than route.SameField, because a service may echo other spellings from the client.
func sameFold(a, b string) bool { return len(a) == len(b) && (a == b || strings.EqualFold(a, b)) }

// Strip removes all spellings of a field from a request: from its head, and from the values that keys
// and placeholders read. slots is the listener's FieldNames.
func Strip(name string, h *h1.Head, text string, r *core.Request, slots []string) {
	for i := range h.Fields {
		if f := &h.Fields[i]; f.Name.Len() == len(name) && route.SameField(f.Name.In(text), name) {
			f.ID = h1.Dropped
		}
	}
	Hide(name, r, slots)
}

// Hide is like Strip, but leaves the head unchanged.
func Hide(name string, r *core.Request, slots []string) {
	for slot := 0; r.Present>>slot != 0; slot++ {
		if route.SameField(slots[slot], name) {
			r.Fields[slot] = ""
			r.Present &^= 1 << slot
		}
	}
}

// Expose makes the field lines of a Grant visible to keys and placeholders, after Strip has removed the
// client's. As for other fields, the first of several values counts. r then points into lines.
func Expose(lines string, r *core.Request, slots []string) {
	for lines != "" && len(slots) > 0 {
		colon := strings.IndexByte(lines, ':')
		end := strings.IndexByte(lines, '\n')
		for slot, name := range slots {
			if r.Present&(1<<slot) == 0 && route.SameField(name, lines[:colon]) {
				r.Fields[slot] = lines[colon+len(": ") : end-len("\r")]
				r.Present |= 1 << slot
			}
		}
		lines = lines[end+1:]
	}
}
