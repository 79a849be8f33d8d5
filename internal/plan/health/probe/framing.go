package probe

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"syscall"

	"roost/internal/core"
)

// Dialect holds the form of check that a node has accepted so far. The zero value is for a new node.
type Dialect struct {
	framing framing
	mqtt    mqttDialect
}

// framing selects the connection settings of the pool that a probe leaves out.
type framing struct{ noProxy, noTLS bool }

// badRequestError is status 400, with which HTTP servers reject a PROXY header.
type badRequestError struct{ error }

// handshakeError is a failed TLS handshake, with the original error of crypto/tls.
type handshakeError struct {
	error
	cause error
}

func (e handshakeError) Unwrap() error { return e.error }

// check probes t once. The error explains a failure to operators. memory is the fraction of its memory that the node
// reports as used, or 0.
//
// A separate port may or may not expect the pool's PROXY header and TLS. If it rejects the framing
// in last, check tries the other framings within the same timeout, and stores the accepted framing in last.
func (p *Prober) check(ctx context.Context, t *core.Target, last *Dialect) (memory float64, failure error) {
	ctx, cancel := context.WithTimeout(ctx, t.Settings.Timeout)
	defer cancel()
	hasTLS := false                                 // the port responded with TLS, which rules out cleartext
	needsProof := t.Settings.Kind == core.HealthTCP // a TCP check without TLS always passes, so a mere close must not turn TLS off
	for i, f := range [...]framing{last.framing, {}, {noProxy: true}, {noTLS: true}, {noProxy: true, noTLS: true}} {
		if i > 0 && (f == last.framing || (f.noProxy && t.Settings.SendProxy == 0) || (f.noTLS && (t.Settings.TLS == nil || hasTLS || needsProof))) {
			continue
		}
		framed := *t
		if f.noProxy {
			framed.Settings.SendProxy = 0
		}
		if f.noTLS {
			framed.Settings.TLS = nil
		}
		memory, err := p.attemptAnyConnect(ctx, &framed, &last.mqtt)
		if i == 0 {
			failure = err
		}
		handshake, _ := errors.AsType[handshakeError](err)
		switch {
		case !t.Settings.SeparatePort, !machineAnswered(err), errors.Is(err, syscall.ECONNREFUSED):
			return memory, failure
		case !errors.As(err, new(connectionError)) && !errors.As(err, new(badRequestError)):
			last.framing = f
			return memory, err
		case errors.As(handshake.cause, new(tls.RecordHeaderError)):
			needsProof = false
		case framed.Settings.TLS != nil && !errors.Is(handshake.cause, io.EOF) && !errors.Is(handshake.cause, syscall.ECONNRESET):
			hasTLS = true
			failure = err
		}
	}
	return 0, failure
}
