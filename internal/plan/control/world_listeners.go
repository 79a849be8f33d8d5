package control

import (
	"net"
	"net/netip"

	"roost/internal/core"
)

// listenerViews returns the listener views, indexed by ID. The views share the configuration's
// routes, because other code identifies routes by pointer. A listener removed from the
// configuration stays as a retired view for its remaining connections. Those use the routes of the
// listener that took over its address, as when ":80" becomes "10.0.0.1:80".
func listenerViews(old []core.ListenerView, cfg *core.Config) []core.ListenerView {
	n := len(old)
	for i := range cfg.Listeners {
		n = max(n, int(cfg.Listeners[i].ID)+1)
	}
	views := make([]core.ListenerView, n)
	refs := make(map[core.PoolID]core.PoolRef, len(cfg.Pools))
	for i := range cfg.Pools {
		refs[cfg.Pools[i].ID] = core.PoolRef(i)
	}
	for i := range old {
		if old[i].Name != "" {
			views[i] = retiredView(old[i], cfg.Listeners, refs)
		}
	}
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		views[l.ID] = core.ListenerView{Name: l.Name, Address: l.Address, Retry: l.Retry, Settings: l.Settings, Routes: l.Routes, ByHost: l.ByHost, ByPath: l.ByPath, ByValue: l.ByValue,
			FieldNames: l.FieldNames, NeedsSNI: l.NeedsSNI}
	}
	for i := range views {
		views[i].WithoutRoutes = &core.ListenerView{Name: views[i].Name, Settings: views[i].Settings}
	}
	return views
}

// retiredView returns the view of a listener that was removed from the configuration. If another
// listener took over its address, the view uses that listener's routes. Otherwise it keeps its own
// routes, updated to the current pool indexes and without those whose pool is gone.
func retiredView(v core.ListenerView, now []core.Listener, refs map[core.PoolID]core.PoolRef) core.ListenerView {
	v.Retired = true
	for i := range now {
		if successor := &now[i]; successor.Service == "" && overlap(successor.Address, v.Address) && successor.Settings.Protocol == v.Settings.Protocol {
			v.Routes = successor.Routes
			v.ByHost = successor.ByHost
			v.ByPath = successor.ByPath
			v.FieldNames = successor.FieldNames
			v.NeedsSNI = successor.NeedsSNI
			v.ByValue = successor.ByValue
			set := &successor.Settings // these belong to Routes and FieldNames
			v.Settings.Headers = set.Headers
			v.Settings.RequestIDs = set.RequestIDs
			v.Settings.Restricted = set.Restricted
			v.Settings.Inputs = set.Inputs
			return v
		}
	}
	const droppable = core.MatchHost | core.MatchPath | core.MatchPathRegexp | core.MatchMethods | core.MatchFields | core.MatchQuery | core.MatchClient |
		core.RuleRate | core.RuleRewrite | core.RuleCompress | core.RuleRequestHeaders | core.RuleResponseHeaders
	routes := make([]*core.Route, 0, len(v.Routes))
	for _, r := range v.Routes {
		ref, ok := refs[r.PoolID]
		r = withCurrentAuthPool(r, refs)
		switch {
		case r.Reply != nil:
		case !ok && (r.Match.Conditions()|r.Rules())&^droppable != 0 && v.Settings.Protocol == core.ServesHTTP: // its requests must not reach a later route
			r = &core.Route{Name: r.Name, Match: r.Match, Reply: &core.Reply{Status: 404}}
		case !ok:
			continue
		case ref != r.Pool: // copy the route, since earlier snapshots still use it
			moved := *r
			moved.Pool = ref
			r = &moved
		}
		routes = append(routes, r)
	}
	if len(routes) < len(v.Routes) {
		// The indexes are now invalid. Each remaining connection has at most one request left, so do
		// not rebuild them.
		v.ByHost = nil
		v.ByPath = nil
		v.ByValue = nil
	}
	v.Routes = routes
	return v
}

// withCurrentAuthPool returns r with the current index of its forward auth pool. If that pool is gone, the
// result refuses all requests.
func withCurrentAuthPool(r *core.Route, refs map[core.PoolID]core.PoolRef) *core.Route {
	if r.Auth == nil || r.Auth.IsBasic() {
		return r
	}
	ref, ok := refs[r.Auth.PoolID]
	switch {
	case !ok:
		return &core.Route{Name: r.Name, Match: r.Match, Reply: &core.Reply{Status: 404}}
	case ref == r.Auth.Pool:
		return r
	}
	moved := *r // copies, since earlier snapshots still use them
	auth := *r.Auth
	auth.Pool = ref
	moved.Auth = &auth
	return &moved
}

// overlap reports whether two listen addresses can accept connections to the same destination.
func overlap(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	return errA == nil && errB == nil && portA == portB && portA != "0" && (hostA == hostB || isWildcard(hostA) || isWildcard(hostB))
}

// isWildcard reports whether a listen host stands for all interfaces.
func isWildcard(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || (err == nil && ip.Unmap().IsUnspecified())
}
