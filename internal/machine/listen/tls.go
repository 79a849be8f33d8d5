package listen

import (
	"cmp"
	"crypto/tls"
	"slices"
	"sync/atomic"

	"roost/internal/core"
	"roost/internal/format/pki"
)

// TLSState holds the TLS settings of an open socket. A reload may turn TLS on or off, or change any
// setting.
type TLSState struct {
	on      atomic.Bool
	current atomic.Pointer[TLSConfig] // kept when TLS is turned off, for handshakes in progress
	// outer lives as long as the socket. It holds the ticket keys unless they come from files, so
	// sessions resume across reloads.
	outer *tls.Config
}

// TLSConfig holds the handshake settings for one configuration. A nil *TLSConfig means plaintext.
type TLSConfig struct {
	want      core.TLS
	protocols []string // ALPN protocols
	certs     *Certs
	conf      *tls.Config
	unfollow  func() // stops watching the files of certs
}

// NewTLSState returns a TLSState with TLS turned off.
func NewTLSState() *TLSState {
	t := &TLSState{}
	t.outer = &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		return t.current.Load().conf.GetConfigForClient(hello)
	}}
	return t
}

// Config returns the configuration for a new connection, or nil if TLS is off.
func (t *TLSState) Config() *tls.Config {
	if !t.on.Load() {
		return nil
	}
	return t.outer
}

// Certs returns the certificates in use, or nil if TLS is off.
func (t *TLSState) Certs() *Certs { return cmp.Or(t.inUse(), &TLSConfig{}).certs }

// Revoked returns the client certificates that are revoked at present.
func (t *TLSState) Revoked() pki.Revoked {
	if c := t.inUse(); c != nil {
		return c.certs.current.Load().revoked
	}
	return pki.Revoked{}
}

func (t *TLSState) inUse() *TLSConfig {
	if !t.on.Load() {
		return nil
	}
	return t.current.Load()
}

// Prepare loads the files that want needs, but does not put them in effect. If the same files are
// already in use, they are not reread, because they are reloaded automatically.
func (t *TLSState) Prepare(want *core.TLS, protocols []string, o CertOptions) (*TLSConfig, error) {
	if want == nil {
		return nil, nil
	}
	next := &TLSConfig{want: *want, protocols: protocols}
	if now := t.inUse(); now != nil && sameFiles(&now.want, want) {
		if now.want.MinVersion == want.MinVersion && now.want.ClientAuth == want.ClientAuth && slices.Equal(now.protocols, protocols) &&
			slices.Equal(now.want.Ciphers, want.Ciphers) {
			return now, nil
		}
		next.certs = now.certs
		next.unfollow = now.unfollow
	} else {
		var err error
		next.certs, err = OpenCerts(want, o)
		if err != nil {
			return nil, err
		}
	}
	next.conf = next.certs.TLS(want.MinVersion, want.ClientAuth, protocols, want.Ciphers...)
	return next, nil
}

// Protocols returns the ALPN protocols that a listener offers. It returns nil for raw TCP, where
// the protocol is up to the node.
func Protocols(set *core.ListenerSettings) []string {
	switch {
	case set.Protocol == core.ServesTCP:
		return nil
	case set.HTTP2Only:
		return []string{"h2"}
	case set.HTTP2:
		return []string{"h2", "http/1.1"}
	}
	return []string{"http/1.1"}
}

func sameFiles(a, b *core.TLS) bool {
	return (a.ACME == nil) == (b.ACME == nil) && slices.Equal(a.Certificates, b.Certificates) && slices.Equal(a.ClientCA, b.ClientCA) && slices.Equal(a.ClientCRL, b.ClientCRL) &&
		slices.Equal(a.TicketKeys, b.TicketKeys)
}

// Use switches to a configuration returned by Prepare. It calls follow to start watching new
// certificate files, and the returned unfollow function to stop.
func (t *TLSState) Use(next *TLSConfig, follow func(*Certs) (unfollow func())) {
	before := t.inUse()
	if next != nil {
		if before == nil || before.certs != next.certs {
			next.unfollow = follow(next.certs)
		}
		t.current.Store(next)
	}
	t.on.Store(next != nil)
	if before != nil && (next == nil || next.certs != before.certs) {
		before.unfollow()
	}
}

// Close stops watching the certificate files. Call it when the socket closes. Connections that were
// already accepted may continue to use the certificates.
func (t *TLSState) Close() {
	if c := t.inUse(); c != nil {
		c.unfollow()
	}
}
