package proxy

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/traffic/pick/sticky"
	"roost/internal/traffic/route"
)

// useSharedCookie handles a cookie of Roost's that is also the key of another pool. A new value would
// end the session in the other pool, so the value never changes, and each pool remembers its own node for the value. The
// node in the value counts only if the pool has that node and remembers none.
//
// A node that the value does not name is also written to the pool's own cookie, for balancers that do
// not share this memory. The client may not have stored that cookie, so the more recent of the two counts.
func (x *Exchange) useSharedCookie() {
	tag, named := sticky.Node(x.Key.Bytes)
	if !named {
		return
	}
	p := x.Pool
	now := x.Record.Start
	timeOfDay := x.unixNano(now)
	last := keymemory.Choice{Node: core.NoNode}
	if m, ok := keymemory.Of(p); ok {
		last = m.Get(p.Table.Hash.Sum(x.Key.Bytes), now)
	}
	x.flags.sharedCookie = true
	x.Key.Cookie = x.Key.Cookie && !last.Found && slices.ContainsFunc(p.Nodes, func(n core.NodeView) bool { return n.Tag == tag })

	// The value cannot record a renewal, so the first request in each half of its lifetime renews it.
	rt := x.Record.Route
	age := sticky.Age(x.Key.Bytes, timeOfDay)
	if half := rt.Cookie.MaxAge / 2; half > 0 && !x.Switched {
		isRenewalDue := age >= half && (!last.Found || age/half != sticky.Age(x.Key.Bytes, timeOfDay-int64(last.Age))/half)
		x.flags.setsCookie = x.flags.setsCookie || isRenewalDue
	}

	name := p.Settings.PoolCookie.Name()
	text := route.CookieBeside(&rt.Keys[x.program-1], &x.Request, string(name[:]))
	own := append(x.scratch[x.valueLen:x.valueLen], text[:min(len(text), sticky.Len)]...)
	switch tag, named = sticky.Node(own); {
	case !named || sticky.Age(own, timeOfDay) > age: // absent, or left from an earlier session
	case last.Node != core.NoNode && p.Nodes[last.Node].Tag == tag:
	case last.Found && last.Age+time.Second < sticky.Age(own, timeOfDay):
		x.flags.setsCookie = rt.OnMissing == core.MissingSetCookie && !x.Switched
	default:
		x.Key = core.Key{Bytes: own, Cookie: true, AwaitNode: true}
		sticky.SetAge(&x.Key, timeOfDay)
	}
}
