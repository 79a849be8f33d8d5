package engine

import (
	"crypto/tls"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"syscall"

	"roost/internal/core"
	"roost/internal/format/pki"
)

// A TLS handshake with a node uses the same mechanism as one with a client (tls_handshake.go), and
// is part of the dial.

var (
	errHandshakeTimeout = errors.New("TLS handshake with the node exceeded the connect timeout")
	errNoHTTP2          = errors.New("node did not negotiate HTTP/2 in the TLS handshake")
)

func (l *loop) startNodeTLS(d *dialing) {
	node := *d.node
	protocol := "http/1.1"
	if d.deadline != 0 {
		l.arm(node, max(1, d.deadline.Sub(l.now)))
	}
	var header []byte // the PROXY header precedes the handshake
	if local := l.localAddr(d.client, d.settings); d.tunnel != nil {
		header = d.tunnel.session.AppendProxy(nil, local)
		protocol = ""
	} else if header = d.exchange.AppendProxy(nil, local); d.http2 {
		protocol = "h2"
	}
	h := l.newHandshake(node)
	settings := d.settings.TLS
	addr := d.attempt.Addr
	h.output = header
	h.nodeConfig = func() (*tls.Config, error) { return h.engine.nodeTLS.config(settings, addr, protocol) }
	l.scheduleHandshake(h)
}

func (l *loop) nodeHandshakeDone(node *conn) {
	if d := dialingOf(node); d.http2 && node.tls.alpn != "h2" {
		l.dialFailed(d, core.FaultTLS, errNoHTTP2)
	} else {
		l.dialDone(d)
	}
}

// connError returns the error for a read that hit EOF or failed with errno.
func connError(c *conn, errno syscall.Errno) error {
	switch {
	case c.tls != nil && c.tls.err != nil:
		return c.tls.err
	case errno == 0 || errno == errEnd:
		return io.EOF
	}
	return errno
}

// isAlert reports whether err is a TLS alert from the peer. An alert can follow a successful
// handshake, because in TLS 1.3 a node checks our certificate only after our side of the handshake
// is complete.
func isAlert(err error) bool {
	e, ok := errors.AsType[*net.OpError](err)
	return ok && e.Op == "remote error"
}

// nodeConfigs caches the TLS configuration shared by the nodes of each pool, including the session
// cache. It survives reloads.
type nodeConfigs struct {
	mu sync.Mutex // guards the map; loops never block on it
	of map[core.Digest]*tls.Config
}

// maxTLSSessions is the size of a pool's TLS session cache. Each node uses one session at a time,
// which takes a few KiB.
const maxTLSSessions = 512

func (n *nodeConfigs) config(t *core.NodeTLS, addr, protocol string) (*tls.Config, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.of[t.ID] == nil {
		shared, err := pki.NodeConfig(t)
		if err != nil {
			return nil, err
		}
		shared.ClientSessionCache = tls.NewLRUClientSessionCache(maxTLSSessions)
		n.of[t.ID] = shared
	}
	config := pki.ForNode(n.of[t.ID], addr, protocol)
	config.ClientSessionCache = tlsSessions{config.ClientSessionCache, addr}
	return config, nil
}

// sweep drops the configurations that no pool uses any more.
func (n *nodeConfigs) sweep(snapshot *core.Snapshot) {
	if n.mu.TryLock() {
		defer n.mu.Unlock()
		maps.DeleteFunc(n.of, func(id core.Digest, _ *tls.Config) bool {
			return !slices.ContainsFunc(snapshot.Pools, func(p core.PoolView) bool { return p.Settings.TLS != nil && p.Settings.TLS.ID == id })
		})
	}
}

// tlsSessions is one node's view of the session cache. Other nodes in the pool may have the same
// server name but not accept its tickets.
type tlsSessions struct {
	all  tls.ClientSessionCache
	addr string
}

func (s tlsSessions) Get(name string) (*tls.ClientSessionState, bool) {
	return s.all.Get(s.addr + " " + name)
}

func (s tlsSessions) Put(name string, state *tls.ClientSessionState) {
	s.all.Put(s.addr+" "+name, state)
}
