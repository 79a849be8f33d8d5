package listen

import (
	"cmp"
	"crypto/tls"
	"slices"
	"sync/atomic"

	"roost"
)

// TLSState is the TLS of an open socket. A reload may turn it on and off and change all of it.
type TLSState struct {
	on      atomic.Bool
	current atomic.Pointer[TLSConfig] // it stays when TLS is switched off, for handshakes under way
	// outer lives as long as the socket, and the ticket keys in it, where no files hold them: sessions resume over reloads.
	outer *tls.Config
}

// TLSConfig is what handshakes use under one configuration. nil is clear text.
type TLSConfig struct {
	want      roost.TLS
	protocols []string // as in ALPN
	certs     *Certs
	conf      *tls.Config
	unfollow  func() // ends following the files of certs
}

// NewTLSState returns one that is off.
func NewTLSState() *TLSState {
	t := &TLSState{}
	t.outer = &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		return t.current.Load().conf.GetConfigForClient(hello)
	}}
	return t
}

// Config is for a new connection; nil is clear text.
func (t *TLSState) Config() *tls.Config {
	if !t.on.Load() {
		return nil
	}
	return t.outer
}

// Certs are those in use; nil is clear text.
func (t *TLSState) Certs() *Certs { return cmp.Or(t.inUse(), &TLSConfig{}).certs }

func (t *TLSState) inUse() *TLSConfig {
	if !t.on.Load() {
		return nil
	}
	return t.current.Load()
}

// Prepare opens what want needs, and changes nothing yet. Files that are in use already are not read again; they follow changes by
// themselves.
func (t *TLSState) Prepare(want *roost.TLS, protocols []string, o CertOptions) (*TLSConfig, error) {
	if want == nil {
		return nil, nil
	}
	next := &TLSConfig{want: *want, protocols: protocols}
	if now := t.inUse(); now != nil && sameFiles(&now.want, want) {
		if now.want.MinVersion == want.MinVersion && now.want.ClientAuth == want.ClientAuth && slices.Equal(now.protocols, protocols) &&
			slices.Equal(now.want.Ciphers, want.Ciphers) {
			return now, nil
		}
		next.certs, next.unfollow = now.certs, now.unfollow
	} else {
		var err error
		if next.certs, err = OpenCerts(want, o); err != nil {
			return nil, err
		}
	}
	next.conf = next.certs.TLS(want.MinVersion, want.ClientAuth, protocols, want.Ciphers...)
	return next, nil
}

// Protocols are those that a listener's clients may choose from by ALPN. There are none for raw TCP: only the node knows its protocol.
func Protocols(set *roost.ListenerSettings) []string {
	switch {
	case set.Protocol == roost.ServesTCP:
		return nil
	case set.HTTP2Only:
		return []string{"h2"}
	case set.HTTP2:
		return []string{"h2", "http/1.1"}
	}
	return []string{"http/1.1"}
}

func sameFiles(a, b *roost.TLS) bool {
	return slices.Equal(a.Certificates, b.Certificates) && slices.Equal(a.ClientCA, b.ClientCA) && slices.Equal(a.ClientCRL, b.ClientCRL) &&
		slices.Equal(a.TicketKeys, b.TicketKeys)
}

// Use switches to what Prepare returned. follow follows the files of certificates until unfollow.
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

// Close ends following the files, when the socket closes. Connections that it still gave may go on to use them.
func (t *TLSState) Close() {
	if c := t.inUse(); c != nil {
		c.unfollow()
	}
}
