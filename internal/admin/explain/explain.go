// Package explain reports how a request would be routed and why: its route, key, slot, homes and
// chosen node. It also reports the placement of a key and the contents of a pool's table.
//
// It calls the same functions as the data path (route.Match, route.Extract, Table.Walk,
// pick.Begin), so its results cannot differ from the balancer's. It changes no counters in the
// snapshot, so a running balancer may pass its own. Load changes constantly, so an explanation is
// valid only for the moment it was made.
package explain

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/proxy"
	"roost/internal/traffic/route"
)

// DefaultClient is the client address used if a request specifies none. It is in a range reserved
// for documentation (RFC 5737).
const DefaultClient = "192.0.2.1"

// maxCandidates limits the list of candidates to the homes plus enough successors to show which
// would take over. A hot key may have more homes.
const maxCandidates = roost.RowLen

// Explain routes the request q using snap. live indicates that snap comes from a running balancer,
// so that its load and health are meaningful. The error is a *roost.ChangeError that names the
// invalid part of the request. A request that matches no route is not an error.
func Explain(snap *roost.Snapshot, q api.Request, live bool) (*api.Explanation, error) {
	lv, err := findListener(snap, q.Listener)
	if err != nil {
		return nil, err
	}
	r, err := parseRequest(lv, q)
	if err != nil {
		return nil, err
	}
	a := &api.Explanation{Listener: lv.Name, Live: live, Candidates: []api.Candidate{}}
	if isRedirected(lv, r, q.Fields) {
		a.Why = "https_required"
		a.Notes = append(a.Notes, "the listener redirects to HTTPS; "+outcome(lv, 308, a.Why))
		return a, nil
	}
	rt := route.Match(lv, r)
	if rt == nil {
		a.Why = "no_route"
		a.Notes = append(a.Notes, "no route matches; "+outcome(lv, 404, "no_route"))
		return a, nil
	}
	if rt, err = withGiven(rt, q.Given); err != nil {
		return nil, err
	}
	p := copyPool(pick.Pool(snap, rt))
	for i := range p.Nodes {
		p.Nodes[i].Addr = p.Nodes[i].AddrOf(rt.Port)
	}
	a.Route, a.Pool = rt.Name, p.ID
	switch {
	case p.ID != rt.PoolID:
		a.Notes = append(a.Notes, fmt.Sprintf("pool %s has no healthy node, so the request goes to its fallback pool", rt.PoolID))
	case p.Settings.Fallback != "":
		a.Notes = append(a.Notes, fmt.Sprintf("if no node is healthy, the request goes to pool %s", p.Settings.Fallback))
	case p.Settings.NoTry:
		a.Notes = append(a.Notes, "if no node is healthy, the request is refused")
	}
	a.Epoch, a.Digest, a.Slots = p.Table.Epoch.String(), p.Table.Digest.String(), p.Table.Slots()
	now := time.Now()
	key := findKey(a, rt, r, now.Unix())
	if !a.HasKey && rt.OnMissing == roost.MissingReject {
		a.Why = "key_missing"
		a.Notes = append(a.Notes, "the request has no key; "+outcome(lv, 400, "key_missing"))
		return a, nil
	}
	choose(a, p, key, now.UnixNano())
	if rt.Port != "" {
		a.Notes = append(a.Notes, "the route uses the node's port named "+rt.Port)
	}
	if rt.Redirect != nil && rt.Redirect.AtStart {
		a.Notes = append(a.Notes, "a client that supports redirects is redirected to this node and connects to it directly")
	}
	return a, nil
}

func isRedirected(lv *roost.ListenerView, r *roost.Request, fields []string) bool {
	trusted := slices.ContainsFunc(lv.Settings.Trust, func(p netip.Prefix) bool { return p.Contains(r.Client) })
	saysHTTPS := slices.ContainsFunc(fields, func(field string) bool {
		name, value, _ := strings.Cut(field, ":")
		return proxy.SaysHTTPS(strings.TrimSpace(name), value)
	})
	return lv.Settings.RedirectPort != 0 && !(trusted && saysHTTPS)
}

// outcome describes how the listener rejects a request.
func outcome(lv *roost.ListenerView, status int, code string) string {
	if lv.Settings.Protocol == roost.ServesTCP {
		return "the connection is closed with code " + code
	}
	return fmt.Sprintf("the response is %d %s", status, code)
}

func badRequest(format string, args ...any) error {
	return &roost.ChangeError{Code: roost.CodeBadChange, Text: fmt.Sprintf(format, args...)}
}

// findListener returns the configured listener with the given name. If name is empty, it returns
// the first listener, preferring one that does not redirect.
func findListener(snap *roost.Snapshot, name string) (*roost.ListenerView, error) {
	var names []string
	var first *roost.ListenerView
	for i := range snap.Listeners {
		lv := &snap.Listeners[i]
		if lv.Name == "" || lv.Retired {
			continue
		}
		if name == "" && lv.Settings.RedirectPort == 0 || lv.Name == name {
			return lv, nil
		}
		names, first = append(names, lv.Name), cmp.Or(first, lv)
	}
	if name == "" && first != nil {
		return first, nil
	}
	return nil, badRequest("there is no listener %q; available: %s", name, strings.Join(names, ", "))
}

// parseRequest converts q to the Request that the engine would build from the request head.
func parseRequest(lv *roost.ListenerView, q api.Request) (*roost.Request, error) {
	u, err := url.Parse(q.URL)
	if err != nil {
		return nil, badRequest("invalid URL: %v", err)
	}
	if u.Opaque != "" || (u.Host == "" && !strings.HasPrefix(q.URL, "/")) {
		return nil, badRequest("invalid URL %q: expected http://host/path or /path", q.URL)
	}
	r := &roost.Request{Method: q.Method, Scheme: u.Scheme, Host: u.Host, Target: u.EscapedPath()}
	if q.Client == "" {
		q.Client = DefaultClient
	}
	r.Client, err = netip.ParseAddr(q.Client)
	if err != nil {
		return nil, badRequest("invalid client: %q is not an IP address", q.Client)
	}
	if r.Method == "" {
		r.Method = "GET"
	}
	if r.Scheme == "https" || lv.Settings.Protocol == roost.ServesTCP {
		r.SNI = route.Hostname(r.Host)
	}
	if lv.Settings.Protocol == roost.ServesTCP {
		r.Method, r.Host, r.Target = "", r.SNI, ""
		return r, nil
	}
	if r.Target == "" {
		r.Target = "/"
	}
	if u.RawQuery != "" {
		r.Target += "?" + u.RawQuery
	}
	for _, f := range q.Fields {
		name, value, ok := strings.Cut(f, ":")
		if !ok {
			return nil, badRequest("invalid header field %q: expected 'Name: value'", f)
		}
		name, value = strings.ToLower(strings.TrimSpace(name)), strings.TrimSpace(value)
		if name == "host" {
			r.Host = value
		}
		for i, w := range lv.Want {
			if w == name && r.Has&(1<<i) == 0 {
				r.Want[i] = value
				r.Has |= 1 << i
			}
		}
	}
	return r, nil
}

// copyPool copies the counters that pick reads and updates, so that Explain does not affect the
// live counters.
func copyPool(p *roost.PoolView) *roost.PoolView {
	s := *p
	s.Live, s.Nodes = &roost.PoolLive{}, make([]roost.NodeView, len(p.Nodes))
	s.Live.InFlight.Store(p.Live.InFlight.Load())
	s.Live.Elsewhere.Store(p.Live.Elsewhere.Load())
	copyCounters(s.Live.Keys[:], p.Live.Keys[:])
	if more := p.Live.MoreKeys.Load(); more != nil {
		counters := make([]atomic.Uint64, len(*more))
		copyCounters(counters, *more)
		s.Live.MoreKeys.Store(&counters)
	}
	live := make([]roost.Live, len(p.Nodes))
	for i := range p.Nodes {
		s.Nodes[i] = p.Nodes[i]
		s.Nodes[i].Live = &live[i]
		live[i].InFlight.Store(p.Nodes[i].Live.InFlight.Load())
		live[i].HoldUntil.Store(p.Nodes[i].Live.HoldUntil.Load())
		live[i].Load.Store(p.Nodes[i].Live.Load.Load())
		live[i].Elsewhere.Store(p.Nodes[i].Live.Elsewhere.Load())
		live[i].Overloaded.Store(p.Nodes[i].Live.Overloaded.Load())
	}
	return &s
}

func copyCounters(to, from []atomic.Uint64) {
	for i := range from {
		to[i].Store(from[i].Load())
	}
}

// choose lists the candidates and calls pick to select one.
func choose(a *api.Explanation, p *roost.PoolView, key []byte, now int64) {
	var k *roost.Key
	if a.HasKey {
		k = &roost.Key{Bytes: key, Hash: p.Table.Hash.Sum(key)}
		a.Slot = p.Table.SlotOf(k.Hash)
		if ex := p.Table.Exception(k.Hash); ex != nil {
			a.Exception = ex.Cause.String()
		}
		addCandidates(a, p, k.Hash, now)
	}
	var t roost.Tried
	at, refusal := pick.Begin(p, k, &t, 0, now)
	if refusal != roost.NotRefused {
		a.Why = refusal.String()
		a.Notes = append(a.Notes, "no node can accept the request; the response is 503 "+refusal.String())
		return
	}
	a.Choice, a.Why = at.ID, at.Why.String()
	if at.Via != nil {
		a.Via = at.Via.Member
		a.Notes = append(a.Notes, fmt.Sprintf("this balancer cannot reach %s, so the request is relayed through %s", at.ID, a.Via))
	}
	if !a.HasKey {
		a.Notes = append(a.Notes, "a request without a key goes to the less busy of two random nodes, so the choice varies")
	}
	if at.Why == roost.WhyHot {
		a.Notes = append(a.Notes, "a request with a hot key goes to the least loaded of up to four of its homes, so the choice varies")
	}
	for i := range a.Candidates {
		a.Candidates[i].Chosen = a.Candidates[i].Node == a.Choice
	}
}

// addCandidates lists the homes of a key, and some successors.
func addCandidates(a *api.Explanation, p *roost.PoolView, k roost.KeyHash, now int64) {
	spread, hot := Spread(p, k)
	w := p.Table.Walk(k)
	a.Homes, a.Spread = w.Homes, &spread
	limit := pick.Limit
	if pick.SpreadOf(p, k).Concurrent {
		limit = pick.ConcurrentLimit
	}
	isHot, seen := map[roost.NodeRef]bool{}, map[roost.NodeRef]bool{}
	add := func(ref roost.NodeRef, home bool) {
		if seen[ref] || p.Table.Roster[ref].Share == 0 {
			return
		}
		seen[ref] = true
		n := &p.Nodes[ref]
		a.Candidates = append(a.Candidates, api.Candidate{Node: n.ID, Address: n.Addr, Home: home, Verdict: n.Verdict.String(),
			Health: n.Verdict.Health(), Duty: n.Duty.String(), AdminState: n.Duty.String(), InFlight: n.Live.InFlight.Load(),
			Elsewhere: math.Round(float64(n.Live.Elsewhere.Load())/100) / 10, Limit: limit(p, n, now)})
	}
	for _, ref := range hot {
		isHot[ref] = true
	}
	for len(a.Candidates) < maxCandidates {
		ref, home := w.Next()
		if ref == roost.NoNode {
			break
		}
		add(ref, home || isHot[ref])
	}
	for _, ref := range hot {
		add(ref, true)
	}
}
