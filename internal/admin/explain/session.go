package explain

import (
	"fmt"
	"slices"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/format/human"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/pick/sticky"
	"roost/internal/traffic/route"
)

// describeSession is like remembered, for a pool that keeps sessions. The node is the one that pick
// chooses, or that the request would wait for.
func describeSession(p *core.PoolView, k *core.Key, now mono.Time) (*api.Remembered, core.NodeRef) {
	var tried pick.Request
	attempt, obstacle := pick.Begin(copyPool(p, k.Hash), k, &tried, 0, now)
	chosen := core.NoNode
	switch {
	case obstacle == core.PoolFull:
		chosen = tried.Awaited
	case attempt.Why == core.WhyHot:
		return nil, core.NoNode
	case obstacle == core.NoObstacle:
		chosen = attempt.Node
	}

	r, own := findSession(p, k, now)
	switch {
	case r.State == "by_table" && attempt.Why == core.WhyLeastBusy:
		r.State = "new"
		r.Text = "the session is new, so it takes its least busy candidate and stays there"
	case r.State == "by_table":
		if k.MayBeNew && p.Settings.Remember > 0 && p.Settings.NewKeys == core.NewKeysAuto {
			r.Text += "; with new_keys: auto, only a complete cluster places new keys by load"
		} else if !k.MayBeNew && p.Settings.NewKeys == core.NewKeysByLoad {
			r.Text += "; new_keys: by_load does not apply to cookies"
		}
	case own == core.NoNode || own != chosen:
		r.State = "moved"
		r.Text += ", but that node " + whyLost(p, own)
		if chosen != core.NoNode {
			r.Text += fmt.Sprintf(", so the session goes to %s and stays there", p.Nodes[chosen].ID)
		}
	case p.Nodes[own].InGrace:
		r.Text += ", which is unhealthy but keeps the session unless the fault lasts"
	case p.Nodes[own].AdminState != core.AdminDraining:
		r.Text += ", and the session stays there however busy that node is"
	case p.Settings.Remember > 0:
		r.Text += ", which is draining but keeps the session until it is unused for " + human.DurationExact(p.Settings.Remember)
	default:
		r.Text += ", which is draining but keeps the session"
	}
	return r, chosen
}

// findSession returns the node that has a session, or NoNode, and the start of a description.
func findSession(p *core.PoolView, k *core.Key, now mono.Time) (*api.Remembered, core.NodeRef) {
	if tag, named := sticky.Node(k.Bytes); named && k.Cookie {
		i := slices.IndexFunc(p.Nodes, func(n core.NodeView) bool { return n.Tag == tag })
		if i < 0 {
			return &api.Remembered{State: "cookie", Text: "the cookie names a node"}, core.NoNode
		}
		id := p.Nodes[i].ID
		return &api.Remembered{State: "cookie", Node: id, Text: fmt.Sprintf("the cookie names %s", id)}, core.NodeRef(i)
	}
	m, remembers := keymemory.Of(p)
	if !remembers {
		return &api.Remembered{State: "by_table", Text: "no sessions are remembered, so the key goes by the table"}, core.NoNode
	}
	c := m.Get(k.Hash, now)
	if !c.Found {
		return &api.Remembered{State: "by_table", Text: "this balancer does not know the session, so it goes by the table and then stays on that node"}, core.NoNode
	}
	r := &api.Remembered{State: "remembered", Text: "the session was last seen " + human.AgeShort(c.Age) + " ago on "}
	if c.Node == core.NoNode {
		r.Text += "a node"
		return r, core.NoNode
	}
	r.Node = p.Nodes[c.Node].ID
	r.Text += string(r.Node)
	return r, c.Node
}

// whyLost describes the state of a node that a session leaves. ref may be NoNode.
func whyLost(p *core.PoolView, ref core.NodeRef) string {
	if ref == core.NoNode || p.Table.Roster[ref].Weight == 0 {
		return "is not in the pool"
	}
	switch n := &p.Nodes[ref]; {
	case n.AdminState == core.AdminDown:
		return "is down"
	case n.Health == core.Unhealthy || p.Liveness.IsDead(ref):
		return "is unhealthy"
	case n.AdminState == core.AdminDraining:
		return "is draining and the session is idle"
	}
	return "cannot be reached now"
}

// setsCookie reports whether any route gives the clients of a pool Roost's own cookie.
func setsCookie(snap *core.Snapshot, pool core.PoolID) bool {
	for i := range snap.Listeners {
		for _, rt := range snap.Listeners[i].Routes {
			if rt.PoolID == pool && rt.OnMissing == core.MissingSetCookie {
				return snap.Pools[rt.Pool].Settings.PoolCookie == 0
			}
		}
	}
	return false
}

// clientsChooseKeys reports whether any route of a pool has a key for which core.Key.MayBeNew is set.
func clientsChooseKeys(snap *core.Snapshot, p *core.PoolView) bool {
	mayBeNew := func(k core.KeyProgram) bool { return route.MayBeNew(route.IssuedIn(&k), p.Settings.NewKeys) }
	for i := range snap.Listeners {
		for _, rt := range snap.Listeners[i].Routes {
			if rt.PoolID == p.ID && slices.ContainsFunc(rt.Keys, mayBeNew) {
				return true
			}
		}
	}
	return false
}
