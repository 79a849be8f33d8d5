package engine

import (
	"errors"

	"roost/internal/core"
)

// The socket of a local service completes handshakes while its program starts. If a reload removes the instance
// meanwhile, the requests on those connections have reached no program, as after a refused connect.

var errUnaccepted = errors.New("the instance was removed before its program accepted the connection")

// wasUnaccepted reports whether a broken connection to a node is in core.LocalNode.Unaccepted.
func (l *loop) wasUnaccepted(c *conn, node *core.Live) bool {
	if c.isStream() {
		return c.stream.err == errUnaccepted // set by closeSession, because the socket is closed by now
	}
	local := node.Local.Load()
	if local == nil {
		return false
	}
	ports := local.Unaccepted.Load()
	return ports != nil && (*ports)[l.kernel.LocalAddr(c.fd).Port()]
}
