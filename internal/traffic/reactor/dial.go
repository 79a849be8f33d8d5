package reactor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/kernel"
	"roost/internal/traffic/proxy"
)

// Dialing a node, for an exchange or a TCP session, takes these steps:
//
//	dial            entry point for exchanges; connectTCP (tunnel_tcp.go) calls startDial
//	startDial       set the deadline
//	continueDial    wait for another request's connection (dial_waiters.go),
//	                relay through a peer (relay.go), or
//	dialAddress     parse the node's address
//	resolve         resolve its host name
//	dialNext        choose the next IP address
//	connect         start connecting
//	connectDone     read the result from the kernel
//	addrFailed      continue with the next address
//	connected       start TLS if the pool uses it (tls_node.go)
//	dialDone        send the request or start the tunnel
//	dialFailed      all addresses failed: try another node or reply with an error
//	endDial         clean up after success, failure or cancellation

// dialing is the state of a dial.
type dialing struct {
	exchange *exchange // exchange that needs the connection, or nil
	tunnel   *tunnel   // tunnel that needs the connection, or nil
	client   *conn
	node     **conn // points to exchange.node or tunnel.node
	phase    *phase // points to exchange.phase or tcpSession.phase
	settings *core.PoolSettings
	attempt  *core.Attempt
	conns    *idleConns // the node's connection pool; nil for a tunnel

	addrs    []netip.AddrPort
	target   kernel.Target // address currently being dialed
	began    mono.Time
	deadline mono.Time // 0 if there is none
	err      error     // error from the first address that failed

	parkedAt mono.Time // start of the wait for the key's owner; 0 if not waiting
	id       int32     // identifies this dial, so that late results of earlier dials are ignored
	fault    core.Fault
	http2    bool
	tried    uint16 // number of addrs tried

	backlog     *backlog  // throttle backlog in which the dial is waiting, or nil
	place       int       // position in the backlog
	throttledAt mono.Time // when the dial was first throttled; 0 if never
}

// minDialTime is the minimum timeout per address when a node has several. The connect timeout is
// split between them, so that a first address that drops packets leaves time for the others. The
// minimum keeps the shares usable when there are many addresses.
const minDialTime = 2 * time.Second

var (
	errConnectTimeout = errors.New("connect timed out")
	errForbidden      = errors.New("address is link-local or belongs to a metadata service")
	errNoAddress      = errors.New("node's host name resolved to no address")
)

// dial connects to the node of the exchange's attempt. It continues in dialDone or dialFailed.
func (l *loop) dial(ex *exchange, conns *idleConns) {
	d := ex.ownDial()
	d.conns, d.http2 = conns, ex.HTTP2()
	l.startDial(d)
}

func (ex *exchange) ownDial() *dialing {
	d := &ex.dialing
	d.exchange, d.client, d.node, d.settings, d.attempt = ex, ex.client, &ex.node, ex.Settings(), &ex.Attempt
	return d
}

func (l *loop) startDial(d *dialing) {
	d.addrs, d.tried, d.began, d.deadline, d.fault, d.err, d.parkedAt = d.addrs[:0], 0, l.now, 0, core.NoFault, nil, 0
	if d.settings.ConnectTimeout > 0 {
		d.deadline = l.now.Add(d.settings.ConnectTimeout)
	} else if d.attempt.Via != nil {
		d.deadline = l.now.Add(relayTimeout)
	}
	if a := d.attempt; a.Port != "" && a.Addr == "" {
		l.dialFailed(d, core.FaultResolve, fmt.Errorf("the node has no port %q", a.Port))
		return
	}
	if d.isLong() && d.pool().Table.Policy.Owner != core.Shared {
		l.ownerDials = append(l.ownerDials, pendingDial{d, d.id})
	}
	l.continueDial(d)
}

// isLong reports whether the connection is to become a tunnel.
func (d *dialing) isLong() bool { return d.tunnel != nil || d.exchange.AsksUpgrade() }

func (d *dialing) pool() *core.PoolView {
	if d.tunnel != nil {
		return d.tunnel.session.Pool
	}
	return d.exchange.Pool
}

// reuses reports whether the dial may use a pooled connection. A connection that starts with a
// PROXY header is tied to one client.
func (d *dialing) reuses() bool { return d.conns != nil && d.settings.SendProxy == 0 }

// continueDial advances a dial. It is called again each time a waiting dial is resumed.
func (l *loop) continueDial(d *dialing) {
	// The node accepts connections, but other requests have filled them. Extend the deadline.
	if d.http2 && d.deadline != 0 && d.conns.connectedAt > d.began {
		d.deadline = d.deadline.Add(d.conns.connectedAt.Sub(d.began))
		d.began = d.conns.connectedAt
	}
	switch conns := d.conns; {
	case d.reuses() && l.reuseNode(d.exchange, conns):
		l.endDial(d)
		l.sendRequest(d.exchange, l.input(d.client))
	case d.http2 && d.err != nil && conns.dial != d: // the shared dial that d waited for has failed
		l.dialFailed(d, d.fault, d.err)
	case d.deadline != 0 && l.now >= d.deadline && d.attempt.Via != nil:
		l.dialFailed(d, core.FaultRelay, cmp.Or(d.err, errConnectTimeout))
	case d.deadline != 0 && l.now >= d.deadline:
		l.dialFailed(d, core.FaultConnect, errConnectTimeout)
	case d.http2 && conns.dial != nil && conns.dial != d:
		l.wait(d, phaseSharedDial)
	default:
		if d.http2 {
			conns.dial = d
		}
		if d.attempt.Via != nil {
			l.dialRelayed(d)
		} else {
			l.dialAddress(d, d.attempt.Addr)
		}
	}
}

func (l *loop) dialAddress(d *dialing, addr string) {
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		d.target = kernel.Target{Path: path}
		l.connect(d)
		return
	}
	if ip, err := netip.ParseAddrPort(addr); err == nil {
		d.addrs = append(d.addrs, ip)
		l.dialNext(d)
		return
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		l.dialFailed(d, core.FaultResolve, fmt.Errorf("invalid node address: %w", err))
		return
	}
	l.resolve(d, host, port)
}

// resolve looks up the addresses of host and dials them.
func (l *loop) resolve(d *dialing, host, port string) {
	*d.phase = phaseResolving
	if d.deadline != 0 {
		l.arm(d.client, d.deadline.Sub(l.now))
	}
	c, pending := d.client, pendingDial{d, d.id}
	l.lookupHost(host, d.settings.ConnectTimeout, func(l *loop, addrs []netip.Addr, err error) {
		if pending.isOver() {
			return
		}
		defer l.recoverPanic(c)
		*d.phase = phaseConnecting
		l.arm(c, 0)
		if err != nil {
			l.dialFailed(d, core.FaultResolve, err)
			return
		}
		for _, ip := range addrs {
			if a, err := netip.ParseAddrPort(net.JoinHostPort(ip.String(), port)); err == nil {
				d.addrs = append(d.addrs, a)
			}
		}
		l.dialNext(d)
	})
}

// dialNext connects to the next address. If none is left, it fails the dial with the first error.
func (l *loop) dialNext(d *dialing) {
	for int(d.tried) < len(d.addrs) {
		addr := d.addrs[d.tried]
		d.tried++
		ip := addr.Addr().Unmap()
		// Check here rather than when the configuration is loaded, because a third party may
		// control what a name resolves to.
		if core.Forbidden(ip) && !d.settings.AllowLinkLocal {
			d.addError(core.FaultForbidden, fmt.Errorf("dial %s: %w", ip, errForbidden))
			continue
		}
		if d.deadline != 0 && l.now >= d.deadline {
			d.addError(core.FaultConnect, errConnectTimeout)
			break
		}
		d.target = kernel.Target{Addr: netip.AddrPortFrom(ip, addr.Port()), Shared: d.http2}
		l.connect(d)
		return
	}
	d.addError(core.FaultResolve, errNoAddress)
	l.dialFailed(d, d.fault, d.err)
}

// addError records err unless an earlier error is already recorded.
func (d *dialing) addError(f core.Fault, err error) {
	if d.err == nil {
		d.fault, d.err = f, err
	}
}

func (l *loop) connect(d *dialing) {
	if !l.mayDial(d) {
		l.dialFailed(d, core.FaultLocal, errDescriptors)
		return
	}
	d.target.Small = l.dialsSmall(d)
	fd, errno := l.dialFromAny(&d.target, sourcesOf(d.settings))
	if errno != 0 && errno != syscall.EINPROGRESS {
		l.addrFailed(d, errno)
		return
	}
	node := l.addNode(d, fd, nil)
	if node == nil {
		return
	}
	if errno == 0 {
		l.connected(d)
		return
	}
	if d.deadline != 0 {
		left := d.deadline.Sub(l.now)
		if more := len(d.addrs) - int(d.tried); more > 0 {
			left = min(left, max(left/time.Duration(more+1), minDialTime))
		}
		l.arm(node, max(left, 1))
	}
}

// addNode registers fd as the dial's node connection. b may be nil. On error, addNode fails the
// dial and returns nil.
func (l *loop) addNode(d *dialing, fd int32, b *bridge) *conn {
	node := l.slab.take()
	l.engine.descriptors.open.Add(1)
	node.fd, node.toNode, node.state, node.created = fd, true, connecting, l.now
	node.exchange, node.tunnel, *d.node = d.exchange, d.tunnel, node
	if b != nil {
		node.bridged, l.bridges[node.index] = true, b
	}
	// Watch the socket only after connect. Earlier, epoll would report the unconnected socket once
	// and then nothing more.
	if errno := l.kernel.Watch(fd, node.token()); errno != 0 {
		l.dialFailed(d, core.FaultLocal, errno)
		return nil
	}
	return node
}

func (l *loop) connectDone(node *conn, events uint32) {
	switch errno := l.kernel.SocketError(node.fd); {
	case errno != 0:
		l.addrFailed(dialingOf(node), errno)
	case events&kernel.EvOut != 0:
		l.connected(dialingOf(node))
	}
}

func (l *loop) addrFailed(d *dialing, errno syscall.Errno) {
	err := fmt.Errorf("connect: %w", errno)
	if outOfPorts(errno) {
		err = fmt.Errorf("%w (no local port is free, or a source address does not belong to this machine)", err)
	}
	if errno == syscall.ECONNREFUSED || errno == syscall.ENOENT {
		err = proxy.NotListeningError{Err: err}
	}
	d.addError(connectFault(errno), err)
	if node := *d.node; node != nil {
		node.exchange, node.tunnel, *d.node = nil, nil, nil
		l.close(node)
	}
	l.dialNext(d)
}

// connectFault classifies a connect error as an immediate refusal, a local resource limit, or an
// unresponsive node.
func connectFault(errno syscall.Errno) core.Fault {
	switch errno {
	// EAGAIN means that a Unix socket's accept queue is full.
	case syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.ENOENT, syscall.EAGAIN:
		return core.FaultRefused
	case syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM, syscall.EADDRNOTAVAIL, syscall.EADDRINUSE:
		return core.FaultLocal
	}
	return core.FaultConnect
}

func (l *loop) connected(d *dialing) {
	if d.settings.TLS != nil {
		l.startNodeTLS(d)
		return
	}
	l.dialDone(d)
}

func (l *loop) dialDone(d *dialing) {
	(*d.node).idleConns = d.conns
	l.endDial(d)
	if d.tunnel != nil {
		l.tcpConnected(d.tunnel)
		return
	}
	ex := d.exchange
	if d.http2 {
		ex.node = l.startNodeSession(ex.node, d.settings)
		ex.node.exchange = ex
	}
	l.sendRequest(ex, l.input(d.client))
}

func (l *loop) dialFailed(d *dialing, f core.Fault, err error) {
	for i := 0; d.http2 && d.conns.dial == d && i < len(l.waiters); i++ {
		if w := l.waiters[i]; !w.isOver() && *w.dialing.phase == phaseSharedDial && w.dialing.conns == d.conns {
			w.dialing.addError(f, err)
		}
	}
	if d.tunnel != nil {
		l.tcpFailed(d.tunnel, core.StageConnect, f, err)
		return
	}
	l.failAttempt(d.exchange, core.StageConnect, f, err)
}

// endDial stops all further work on a dial. It is safe to call when no dial is in progress.
func (l *loop) endDial(d *dialing) {
	switch *d.phase {
	case phaseThrottled:
		l.throttle.leave(d, l.now)
		*d.phase = phaseStarting
	case phaseParked:
		l.countParked(d, -1)
		*d.phase = phaseStarting
	case phaseSharedDial, phaseRelayLimit, phaseResolving:
		*d.phase = phaseConnecting
	}
	if d.conns != nil && d.conns.dial == d {
		d.conns.dial, l.waitersDue = nil, true
	}
	d.id++
	d.conns = nil
	d.throttledAt = 0
}

// dialingOf returns the dial that c belongs to, either as the client or as the node connection.
func dialingOf(c *conn) *dialing {
	switch {
	case c.exchange != nil:
		return &c.exchange.dialing
	case c.tunnel != nil && c.tunnel.session != nil:
		return &c.tunnel.session.dialing
	}
	return nil
}

// Dial connects to a node according to its pool's settings. It is for goroutines outside the event
// loops. The returned fault classifies the error.
func (e *Engine) Dial(ctx context.Context, addr string, settings *core.PoolSettings) (net.Conn, core.Fault, error) {
	network := "tcp"
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		network, addr = "unix", path
	}
	var c net.Conn
	var err error
	var errno syscall.Errno
	first := rand.Uint64() >> 1
	for i := range uint64(max(1, len(sourcesOf(settings)))) {
		c, err = e.resolver().Dial(ctx, dialerFor(settings, first+i), network, addr)
		if errno, _ = errors.AsType[syscall.Errno](err); !outOfPorts(errno) {
			break
		}
	}
	switch _, unresolved := errors.AsType[*net.DNSError](err); {
	case err == nil:
		return c, core.NoFault, nil
	case errors.Is(err, errForbidden):
		return nil, core.FaultForbidden, err
	case unresolved:
		return nil, core.FaultResolve, err
	}
	return nil, connectFault(errno), err
}

func dialerFor(settings *core.PoolSettings, source uint64) *net.Dialer {
	return &net.Dialer{Control: func(_, resolved string, socket syscall.RawConn) error {
		to, err := netip.ParseAddrPort(resolved)
		if err != nil {
			return nil // a unix socket
		}
		if core.Forbidden(to.Addr()) && !settings.AllowLinkLocal {
			return errForbidden
		}
		var errno syscall.Errno
		err = socket.Control(func(fd uintptr) {
			errno = kernel.BindSource(int(fd), sourceFor(to.Addr(), sourcesOf(settings), source))
		})
		if errno != 0 {
			return errno
		}
		return err
	}}
}
