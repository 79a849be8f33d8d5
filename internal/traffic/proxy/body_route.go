package proxy

import (
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/route"
)

// bodyFaultReply returns the reply to a request whose route depends on a body with the given fault.
// Passing such a request on to a later route could take it to a model that it did not name, or past
// a restriction.
func bodyFaultReply(f route.BodyFault) LocalReply {
	switch f {
	case route.BodyAmbiguous:
		return LocalReply{400, "json_ambiguous", "a JSON member that selects the route is repeated, or written in another letter case"}
	case route.BodyTooComplex:
		return LocalReply{400, "json_too_complex", "the JSON body is nested too deeply, or has too many members, to select a route"}
	case route.BodyTooLarge:
		return LocalReply{413, "body_too_large", "the request body is too large to select a route"}
	case route.BodyEncoded:
		return LocalReply{415, "json_encoded", "the body selects the route, so it must be uncompressed and in UTF-8"}
	case route.BodyStopped:
		return LocalReply{503, "out_of_resources", "this balancer has no memory left for request bodies"}
	}
	return LocalReply{400, "json_invalid", "the body selects the route, so it must be one JSON object or array"}
}

// awaitRoute ends Accept for a request whose route depends on its body. It refuses the request if the
// head already shows that the body cannot be scanned, or that no possible route would admit it.
func (x *Exchange) awaitRoute(s *core.Snapshot) (reply LocalReply, ok bool) {
	x.KeyInBody = true
	if x.head.Length > route.MaxBodyScan {
		return bodyFaultReply(route.BodyTooLarge), false
	}
	if x.hasEncodedBody() {
		return bodyFaultReply(route.BodyEncoded), false
	}
	return x.applyShared(s)
}

// RouteInBody reports whether an accepted exchange still waits for its body to select the route. It
// has no pool until then.
func (x *Exchange) RouteInBody() bool {
	return x.Record.Route == nil || (x.auth != nil && x.auth.shared.provisional)
}

// findBodyRoute matches the routes once the body is complete, and then finds the key. err is the
// error in the body's framing, if any.
func (x *Exchange) findBodyRoute(s *core.Snapshot, p *BodyPeek, err error, now mono.Time) (PeekResult, LocalReply) {
	if p.body.Body.Done() {
		p.scan.End()
	}
	switch {
	case p.scan.Fault() != route.NoBodyFault:
		return Reject, bodyFaultReply(p.scan.Fault())
	case err != nil:
		return Reject, framingReply(err)
	case p.framing > maxBodyFraming:
		return Reject, bodyFaultReply(route.BodyTooLarge)
	case !p.body.Body.Done():
		return NeedMore, LocalReply{}
	}
	return x.useMembers(s, &p.scan, now)
}

func (x *Exchange) useMembers(s *core.Snapshot, body route.Members, now mono.Time) (PeekResult, LocalReply) {
	x.refundShared()
	mustRedirect := x.mustRedirect()
	rt := route.MatchBody(x.listener, &x.Request, mustRedirect, body)
	if mustRedirect && rt == nil {
		return Reject, x.redirect()
	}
	reply, ok := x.applyRoute(s, rt, body, now)
	if ok && !x.flags.authenticating {
		reply, ok = x.findKey(now)
	}
	if !ok {
		return Reject, reply
	}
	return Ready, LocalReply{}
}

// hideSecretTarget removes the target from the record of a request that has no route, or not its own,
// if its path may hold a credential. Logs need the request's own route to hide only that part.
func (x *Exchange) hideSecretTarget() {
	if route.CapturesSecret(x.listener, x.Request.Path) {
		x.Record.Target = ""
	}
}
