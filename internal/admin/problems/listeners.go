package problems

import (
	"maps"
	"slices"
	"strings"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

const (
	// A refused connection is an error for a minute, and a warning until refusalMemory has passed.
	refusalMemory = 5 * time.Minute
	// A certificate becomes a problem in the last sixth of its lifetime, but at most expirySoon before
	// it expires. Renewal typically happens with a third left. RoostCertificateExpires has the same rule.
	expiryShare = 6
	expirySoon  = 14 * 24 * time.Hour
)

// many reports whether failures that any client can cause are frequent enough to suggest a mistake
// on this side: at least ten in a minute, and a fifth of all attempts.
func many(failures, attempts uint64) bool { return failures >= 10 && failures*5 >= attempts }

func (f *finder) listeners() {
	seen := map[string]bool{} // a listener is listed twice while its address changes
	for i := range f.status.Listeners {
		l := &f.status.Listeners[i]
		if seen[l.Name] {
			continue
		}
		seen[l.Name] = true
		subject := core.Subject{Kind: api.KindListener, Name: l.Name}
		recent := f.traffic.Listeners[l.Name]
		if l.LastRefused != nil && f.now.Sub(*l.LastRefused) < refusalMemory {
			f.warnf("connection_limit", subject, "Listener %s has refused %s; it has %s open, and its limit is %s", l.Name,
				human.Count(l.Refused, "connection"), human.Thousands(l.Connections), human.Thousands(l.ConnectionLimit)).
				errorIf(f.now.Sub(*l.LastRefused) < time.Minute).fix("Raise limits.connections, or the limit of open files.")
		}
		if all := recent.Handshakes + recent.FailedHandshakes; many(recent.FailedHandshakes, all) {
			f.warnf("handshakes_failing", subject, "On listener %s, %s of %s failed in the last minute%s", l.Name,
				human.Thousands(recent.FailedHandshakes), human.Count(all, "TLS handshake"), because(l.HandshakeError)).
				fix("Check that clients trust the certificate and use TLS. 'roost events' names the clients.")
		}
		for _, code := range slices.Sorted(maps.Keys(recent.Refusals)) {
			f.refusals(subject, code, recent.Refusals[code], recent.Requests)
		}
		if n := recent.Refusals["auth_failed"] + recent.Refusals["auth_timeout"] + recent.Refusals["auth_unavailable"]; n > 0 {
			f.errorf("auth_failing", subject, "Listener %s refused %s in the last minute, because the authentication service failed or was too slow", l.Name,
				human.Count(n, "request")).fix("Restore the service. %s", f.withAccessLog("The access log has its pool and the cause."))
		}
	}
}

// refusals reports a listener's refusals with one error code.
func (f *finder) refusals(listener core.Subject, code string, n, requests uint64) {
	refused := "Listener " + listener.Name + " refused " + human.Count(n, "request") + " in the last minute"
	switch {
	case n == 0, reportedElsewhere(code):
	case code == "out_of_resources":
		f.errorf(code, listener, "%s, for lack of file descriptors, ports or memory", refused).fix("Run 'roost events' to see which, and raise that limit.")
	case code == "pool_full":
		f.errorf(code, listener, "%s, because the nodes that may serve them were at their limit", refused).
			fix("If all nodes are full, add some or raise limits.in_flight. Otherwise find the key in 'roost top': a session, a room, a tenant or a failing key does not use other nodes.")
	case !many(n, requests):
	case code == "no_route":
		f.warnf(code, listener, "%s, because no route matches them", refused).
			fix("%s", f.withAccessLog("Find them in the access log, and try one with 'roost explain'."))
	case code == "key_missing":
		f.warnf(code, listener, "%s, because they have no key", refused).
			fix("%s", f.withAccessLog("Find them in the access log, and try one with 'roost explain'."))
	case code == "trusted_proxies_missing":
		f.warnf("requests_refused", listener, "%s, because they name a client that is not allowed, and their proxy is not trusted", refused).
			fix("Add your proxy to the listener's trusted_proxies. The log has its address.")
	case isNotHTTP(code):
		f.warnf("requests_refused", listener, "%s with the error %s, because they are not HTTP", refused, code).
			fix("If the clients use MQTT or another protocol, write protocol: tcp in the listener. If they use TLS or send a PROXY header, set its tls or proxy_protocol.")
	default:
		f.warnf("requests_refused", listener, "%s with the error %s", refused, code).
			fix("%s", f.withAccessLog("Find them in the access log. The reference explains the error."))
	}
}

// isNotHTTP reports whether an error code is typical of the first bytes of another protocol.
func isNotHTTP(code string) bool {
	switch code {
	case "method_invalid", "method_too_long", "bare_lf", "bare_cr", "http09", "version_invalid":
		return true
	}
	return false
}

// reportedElsewhere reports whether an error code is no refusal, or is the effect of a problem that
// has its own code.
func reportedElsewhere(code string) bool {
	switch code {
	case "client_gone", "https_required", "address_forbidden", "listener_retired", "too_many_connections", "clear_text_on_tls", "lookup_failed",
		"service_starting", "service_unavailable", "pool_empty", "possible_standby", "owner_unreachable", "relay_unreachable", "upgrade_refused", "too_many_requests",
		"auth_denied", "auth_failed", "auth_timeout", "auth_unavailable", "auth_required", "users_unreadable":
		return true
	}
	return strings.HasPrefix(code, "node_")
}

func (f *finder) certificates() {
	seen := map[string]bool{}
	for i := range f.status.Listeners {
		for _, c := range f.status.Listeners[i].Certificates {
			if seen[c.File] {
				continue
			}
			seen[c.File] = true
			const fix = "Renew the file. Roost reloads it by itself."
			subject := core.Subject{Kind: api.KindCertificate, Name: c.File}
			name := f.status.Listeners[i].Name
			switch left := c.NotAfter.Sub(f.now); {
			case left < 0:
				f.errorf("certificate_expired", subject, "The certificate %s of listener %s has expired", c.File, name).since(c.NotAfter).fix(fix)
			case left < min(expirySoon, c.NotAfter.Sub(c.NotBefore)/expiryShare):
				f.warnf("certificate_expiring", subject, "The certificate %s of listener %s expires in %s", c.File, name, human.Age(left)).fix(fix)
			}
		}
	}
	for _, file := range f.status.StaleFiles {
		what := "the certificate"
		effect := "the old one is still served"
		switch file.Setting {
		case "client_ca":
			what = "the client CAs"
			effect = "the old ones are still used"
		case "client_crl":
			what = "the revocation lists"
			effect = "the old ones are still used"
		case "ticket_keys":
			what = "the ticket keys"
			effect = "the old ones are still used"
		case "ocsp":
			what = "the OCSP response"
			effect = "none is stapled"
		}
		f.warnf("tls_file_unusable", core.Subject{Kind: api.KindListener, Name: file.Listener}, "Listener %s cannot load %s in %s, so %s: %s",
			file.Listener, what, file.File, effect, file.Reason).since(file.Since).fix("Correct the file. Roost reloads it by itself.")
	}
}
