package render

import (
	"crypto/tls"
	"slices"

	"roost"
)

// noteIgnoredListenerSettings adds a note for each non-default listener setting that is rendered
// for neither nginx nor HAProxy.
func noteIgnoredListenerSettings(w *writer, l *roost.Listener, indent string) {
	s := &l.Settings
	for _, setting := range []struct {
		name string
		set  bool
	}{
		{"forwarded", s.Forwarded != roost.ForwardX},
		{"via", s.Via != ""},
		{"http2: only", s.HTTP2Only},
		{"debug_header", s.DebugHeader},
		{"tcp_keepalive", s.KeepAlive != 0},
		{"limits.tls_record", s.MaxRecord != 0},
		{"tls.ciphers", l.TLS != nil && len(l.TLS.Ciphers) > 0},
		{"tls.ticket_keys", l.TLS != nil && len(l.TLS.TicketKeys) > 0},
		{"ocsp", l.TLS != nil && slices.ContainsFunc(l.TLS.Certificates, func(c roost.CertFile) bool { return c.OCSP != "" })},
	} {
		if setting.set {
			w.note(indent, "listener %s: %s is not applied", l.Name, setting.name)
		}
	}
}

// noteIgnoredPoolSettings is like noteIgnoredListenerSettings, but for a pool.
func noteIgnoredPoolSettings(w *writer, p *roost.Pool, indent string) {
	if t := p.Settings.TLS; t != nil && t.MinVersion > tls.VersionTLS12 {
		w.note(indent, "pool %s: tls.min_version is not applied", p.ID)
	}
	if p.Settings.NoTry || p.Settings.Fallback != "" {
		w.note(indent, "pool %s: fallback is not applied", p.ID)
	}
}
