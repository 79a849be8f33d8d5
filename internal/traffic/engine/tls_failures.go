package engine

import (
	"errors"
	"net/netip"
	"sync/atomic"
)

var (
	errNotTLS              = errors.New("the client sent data that is not TLS")
	errTooManyHandshakes   = errors.New("too many handshakes in progress")
	errHandshakeNotStarted = errors.New("the client left or timed out while its handshake was queued")
	errHandshakeUnfinished = errors.New("the client closed the connection, or was too slow")
)

// maxLoggedHandshakes is the maximum number of failures logged at info level per ten seconds,
// across all loops. Any client can cause a failure.
const maxLoggedHandshakes = 10

// handshakeLog rate-limits the logging of failed handshakes.
type handshakeLog struct {
	period  warning
	failed  atomic.Int64 // failures in the current period
	skipped atomic.Int64 // failures suppressed since the last info message
}

// errChallengeAnswered ends the connection of an ACME authority, which needs only the handshake.
var errChallengeAnswered = errors.New("answered a TLS-ALPN-01 challenge")

func (l *loop) countFailedHandshake(ln *listener, err error) {
	l.stats.handshakesFailed.Add(1)
	ln.failedHandshakes.Add(1)
	ln.handshakeError.Store(&err)
}

// handshakeFailed counts and logs the failure of a client's handshake.
func (l *loop) handshakeFailed(ln *listener, client netip.AddrPort, err error) {
	if errors.Is(err, errChallengeAnswered) {
		return
	}
	l.countFailedHandshake(ln, err)
	log := l.engine.opts.Log
	bound := &l.engine.handshakeLog
	if bound.period.due(l.now) {
		bound.failed.Store(0)
	}
	if bound.failed.Add(1) > maxLoggedHandshakes {
		bound.skipped.Add(1)
		log.Debug("TLS handshake failed", "client", client.Addr(), "port", client.Port(), "error", err)
		return
	}
	log.Info("TLS handshake failed", "client", client.Addr(), "port", client.Port(), "error", err, "skipped", bound.skipped.Swap(0))
}
