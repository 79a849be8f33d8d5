package config

// This file refuses routes for clients with a certificate that another listener opens to clients without one.

import (
	"fmt"
	"slices"

	"roost/internal/core"
)

// checkCertificateRoutes reports the routes whose keys all come from a client certificate, if one of their
// listeners requires certificates and another never asks for any.
func (c *orderCheck) checkCertificateRoutes(d *decoder) {
	for _, r := range c.routes {
		if !r.reliesOnCertificates() {
			continue
		}
		var strict, open *listenerDraft
		for i, l := range c.listeners {
			switch {
			case !r.onListeners.has(i):
			case clientAuthOf(l) == core.ClientAuthRequired:
				strict = l
			case l.admitsStrangers() && !c.isTakenOn(i, r):
				open = l
			}
		}
		if strict != nil && open != nil {
			d.fail(r.at, CodeBypass, fmt.Sprintf("write listener: %s in its match; if it is open to all on purpose, name both listeners", strict.conf.Name),
				"the key comes from a client certificate, but clients without one reach this route on listener %s", open.conf.Name)
		}
	}
}

// reliesOnCertificates reports whether r expects a certificate, and nothing but its listeners keeps other clients out.
func (r *routeDraft) reliesOnCertificates() bool {
	isOtherKey := func(k core.KeyProgram) bool {
		return !slices.ContainsFunc(k.Ops, func(op core.KeyOp) bool { return op.From == core.FromCert })
	}
	expectsCertificate := len(r.rt.Keys) > 0 && !slices.ContainsFunc(r.rt.Keys, isOtherKey)
	return expectsCertificate && r.rt.OnMissing != core.MissingReject && len(r.listeners) == 0 && r.admitsStrangers()
}

func clientAuthOf(l *listenerDraft) core.ClientAuth {
	if l.conf.TLS == nil {
		return core.ClientAuthOff
	}
	return l.conf.TLS.ClientAuth
}

// admitsStrangers reports whether l serves remote clients without asking for a certificate.
func (l *listenerDraft) admitsStrangers() bool {
	s := &l.conf.Settings
	isBehindProxy := len(s.Trust) > 0 || s.ProxyProtocol
	return clientAuthOf(l) == core.ClientAuthOff && s.RedirectPort == 0 && (isBehindProxy || !l.isLocal())
}

// isTakenOn reports whether earlier routes take all requests of r on the listener with the given index.
func (c *orderCheck) isTakenOn(listener int, r *routeDraft) bool {
	var only listenerSet
	only.add(listener)
	reaches := func(host string) bool {
		first := c.firstRoute(0, only, &r.rt.Match, host, func(int) bool { return true })
		return first == nil || c.places[&first.rt] >= c.places[&r.rt]
	}
	return !slices.ContainsFunc(commonHosts(r.rt.Match.Hosts, nil), reaches)
}
