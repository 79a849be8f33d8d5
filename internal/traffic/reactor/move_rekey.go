package reactor

import (
	"cmp"
	"slices"

	"roost"
	"roost/internal/traffic/proxy"
	"roost/internal/traffic/route"
)

// rekeyer gives long connections the keys that the current look_up files have for their clients.
type rekeyer struct {
	snapshot *roost.Snapshot
	files    []*roost.Lookup // of the snapshot. A reload makes new ones

	current map[proxy.KeyRule]*roost.KeyProgram // caches KeyRule.Current
}

// update switches to a snapshot, and reports whether keys may have changed.
func (r *rekeyer) update(snapshot *roost.Snapshot) bool {
	if snapshot == r.snapshot {
		return false
	}
	var files []*roost.Lookup
	for i := range snapshot.Listeners {
		for _, rt := range snapshot.Listeners[i].Routes {
			for k := range rt.Keys {
				if lookup := rt.Keys[k].Lookup; lookup != nil && lookup.URL == "" {
					files = append(files, lookup)
				}
			}
		}
	}
	changed := !slices.Equal(files, r.files)
	*r = rekeyer{snapshot: snapshot, files: files}
	return changed
}

// rekey looks up the key of a long connection again, and reports whether it has changed.
func (r *rekeyer) rekey(node *conn) bool {
	var source interface {
		KeySource() (proxy.KeyRule, string)
		SetKey(string)
	} = node.exchange
	if node.tunnel != nil {
		source = node.tunnel
	}
	rule, value := source.KeySource()
	program, cached := r.current[rule]
	if !cached {
		if r.current == nil {
			r.current = map[proxy.KeyRule]*roost.KeyProgram{}
		}
		program = rule.Current(r.snapshot)
		r.current[rule] = program
	}
	if program == nil {
		return false
	}
	key := cmp.Or(route.ListedGroup(program, []byte(value)), value)
	if key == node.key() {
		return false
	}
	source.SetKey(key)
	return true
}

// setRekeyed records whether a change of its key is the reason why a long connection is a stray.
func (c *conn) setRekeyed(on bool) {
	switch {
	case c.tunnel == nil:
		c.exchange.long.rekeyed = on
	case on:
		c.tunnel.flags |= rekeyed
	default:
		c.tunnel.flags &^= rekeyed
	}
}
