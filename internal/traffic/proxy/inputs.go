package proxy

import (
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// checkInputs refuses a request in which a node may read another value for a parameter, header or cookie that decides a
// restriction or a tenant. If ok is false, reply is the response to send.
func (x *Exchange) checkInputs(rt *core.Route) (reply LocalReply, ok bool) {
	in, found := route.FindAmbiguousInput(x.listener, rt, &x.Request, x.head, x.text)
	if !found {
		return LocalReply{}, true
	}
	x.Record.Cause = in.Name // from the configuration, so it is no client's text
	return LocalReply{400, "value_ambiguous", "a parameter, header or cookie that decides a restriction or a tenant has several readings; send it once, in one spelling, and with ; as %3B"}, false
}
