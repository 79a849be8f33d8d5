package reactor

import (
	"errors"
	"net/netip"
	"sync/atomic"
)

var (
	errNotTLS              = errors.New("the client does not speak TLS")
	errTooManyHandshakes   = errors.New("too many handshakes are under way")
	errHandshakeUnfinished = errors.New("the client closed the connection, or was too slow")
)

// maxLoggedHandshakes is how many failures all loops log in ten seconds. Anybody can cause them.
const maxLoggedHandshakes = 10

// handshakeLog bounds the log of failed handshakes.
type handshakeLog struct {
	period  warning
	failed  atomic.Int64 // in this period
	skipped atomic.Int64 // since the last line
}

// handshakeFailed counts and logs the failure of a client's handshake.
func (l *loop) handshakeFailed(client netip.AddrPort, err error) {
	l.stats.unshaken.Add(1)
	log, bound := l.engine.opts.Log, &l.engine.handshakeLog
	if bound.period.due(l.mono) {
		bound.failed.Store(0)
	}
	if bound.failed.Add(1) > maxLoggedHandshakes {
		bound.skipped.Add(1)
		log.Debug("TLS handshake failed", "client", client.Addr(), "port", client.Port(), "error", err)
		return
	}
	log.Info("TLS handshake failed", "client", client.Addr(), "port", client.Port(), "error", err, "skipped", bound.skipped.Swap(0))
}
