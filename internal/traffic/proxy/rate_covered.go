package proxy

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/rate"
	"roost/internal/traffic/route"
)

// applyCovering applies the auth and the limits of the other routes that cover the request, after
// limitClient has admitted it.
func (x *Exchange) applyCovering(s *core.Snapshot, body route.Members, now mono.Time) (reply LocalReply, ok bool) {
	var covering []*core.Route
	if x.Env != nil {
		covering = x.Env.covering[:0]
		defer func() { x.Env.covering = covering }()
	}
	covering = route.AppendCovering(covering, x.listener, &x.Request, x.mustRedirect(), body)
	defer clear(covering)
	for _, rt := range covering {
		if rt.Auth != nil {
			if reply, ok = x.requireAuth(s, rt); !ok {
				return reply, false
			}
		}
	}
	return x.limitCovered(s, covering, now)
}

// limitCovered applies the limits of the covering routes. If any limit refuses the request, the request
// counts against none of the limits.
func (x *Exchange) limitCovered(s *core.Snapshot, covering []*core.Route, now mono.Time) (reply LocalReply, ok bool) {
	if x.Rates == nil || x.Rates.Limiter == nil {
		return LocalReply{}, true
	}
	limiter := x.Rates.Limiter
	clock := *x.Rates.Now
	client := rate.Client(x.Request.Client)
	var wait time.Duration
	taken := 0
	for _, rt := range covering {
		wait = limiter.Take(rt, false, client, clock)
		if wait > 0 {
			break
		}
		wait = limiter.Take(rt, true, x.subjectFor(s, rt, now), clock)
		if wait > 0 {
			limiter.Refund(rt, false, client, clock)
			break
		}
		taken++
	}
	if wait > 0 {
		limiter.Refund(x.Record.Route, false, client, clock)
		for _, rt := range covering[:taken] {
			limiter.Refund(rt, false, client, clock)
			limiter.Refund(rt, true, x.subjectFor(s, rt, now), clock)
		}
	}
	x.Key = core.Key{}
	return x.replyAfter(wait)
}

// subjectFor returns the subject for the limits by key of a covering route. It overwrites x.Key.
func (x *Exchange) subjectFor(s *core.Snapshot, rt *core.Route, now mono.Time) rate.Subject {
	key, ok := route.CoveringKey(rt, &x.Request, x.scratch, x.unixSeconds(now))
	if !ok {
		return rate.Client(x.Request.Client)
	}
	x.Key = core.Key{Bytes: key, Hash: pick.Pool(s, rt).Table.Hash.Sum(key)}
	return rate.Key(&x.Key)
}
