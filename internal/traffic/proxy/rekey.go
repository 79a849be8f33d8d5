package proxy

import (
	"cmp"
	"reflect"
	"slices"

	"roost/internal/core"
)

// KeyRule identifies the key program that produced the key of a long connection, possibly under an
// earlier configuration.
type KeyRule struct {
	route    *core.Route
	listener core.ListenerID
	program  uint8 // 1 + the index in route.Keys; 0 if the key cannot be looked up again
}

// Current returns the program in s whose look_up file applies to the rule's values. If that program
// has no file, each value is its own key. Current returns nil if the rule is gone or now uses a URL
// lookup; connections then keep their keys.
func (k KeyRule) Current(s *core.Snapshot) *core.KeyProgram {
	if k.program == 0 {
		return nil
	}
	index := int(k.program - 1)
	was := &k.route.Keys[index]
	if rt := currentRoute(s, k.listener, k.route); rt != nil && index < len(rt.Keys) {
		if p := &rt.Keys[index]; p.Text == was.Text && (p.Lookup == nil || p.Lookup.URL == "") {
			return p
		}
	}
	if was.Lookup == nil {
		return nil
	}
	for _, rt := range s.Listener(k.listener).Routes { // the route was edited, but its file may still be in use
		for i := range rt.Keys {
			if p := &rt.Keys[i]; p.Lookup != nil && p.Lookup.URL == "" && p.Lookup.File == was.Lookup.File {
				return p
			}
		}
	}
	return nil
}

// currentRoute returns was if it is still in s, otherwise the route that replaced it, or nil. It
// does not compare names, because they may be derived from a route's position.
func currentRoute(s *core.Snapshot, listener core.ListenerID, was *core.Route) *core.Route {
	routes := s.Listener(listener).Routes
	if slices.Contains(routes, was) {
		return was
	}
	for _, rt := range routes {
		if rt.PoolID == was.PoolID && rt.Port == was.Port && reflect.DeepEqual(&rt.Match, &was.Match) {
			return rt
		}
	}
	return nil
}

// KeySource returns the rule that produced the key, and the value that the rule looked up.
func (x *Exchange) KeySource() (KeyRule, string) {
	return KeyRule{x.Record.Route, x.Record.Listener, x.program}, string(x.value())
}

// SetKey replaces the key of an exchange whose response is being forwarded.
func (x *Exchange) SetKey(key string) {
	x.Record.Key = []byte(key)
	x.Key = core.Key{Bytes: x.Record.Key}
}

// KeySource returns the rule that produced the key, and the value that the rule looked up.
func (r *Tunnel) KeySource() (KeyRule, string) {
	return KeyRule{r.route, r.listener, r.program}, cmp.Or(r.packedStrings[r.keyEnd:r.valueEnd], r.Key())
}

// SetKey replaces the tunnel's key.
func (r *Tunnel) SetKey(key string) {
	_, value := r.KeySource()
	if value == key {
		value = ""
	}
	rest := r.packedStrings[r.valueEnd:]
	hostLen := r.hostEnd - uint32(r.valueEnd)
	r.packedStrings = key + value + rest
	r.keyEnd = uint16(len(key))
	r.valueEnd = uint16(len(key) + len(value))
	r.hostEnd = uint32(r.valueEnd) + hostLen
}
