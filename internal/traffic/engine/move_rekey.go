package engine

import (
	"cmp"
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/proxy"
	"roost/internal/traffic/route"
)

// rekeyer updates the keys of long connections from the current look_up files.
type rekeyer struct {
	snapshot *core.Snapshot
	files    []*core.Lookup // the snapshot's look_up files; a reload replaces them

	current map[proxy.KeyRule]*core.KeyProgram // caches KeyRule.Current
}

// update switches to a snapshot, and reports whether keys may have changed.
func (r *rekeyer) update(snapshot *core.Snapshot) bool {
	if snapshot == r.snapshot {
		return false
	}
	var files []*core.Lookup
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
			r.current = map[proxy.KeyRule]*core.KeyProgram{}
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

// setRekeyed records whether a long connection is a stray because its key changed.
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
