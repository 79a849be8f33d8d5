package engine

import (
	"cmp"
	"net/netip"
	"sync/atomic"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/redirect"
)

// Moving a tunnel's client takes the following steps. Data flows in both directions until dismiss,
// and only toward the node after it.
//
//	moveTunnel, releaseTunnel    start the move
//	moveAnswered                 the user's callback has answered (move_redirect_ask.go)
//	continueMove                 every moveTick: wait for a pause between messages, and
//	                             later for both sides to close
//	mustStop, stopAfter          no pause occurred: stop at a boundary in the data just read
//	dismiss                      write the final message and half-close the client
//	endMove                      the tunnel has ended

// redirectHost is the part of the loop that a redirector uses: its clock and timers, and writing to
// and closing connections.
type redirectHost interface {
	callbackHost
	arm(c *conn, d time.Duration)
	socketAddr(c *conn) netip.AddrPort
	write(c *conn, a, b []byte) syscall.Errno
	closeWrite(c *conn)
	close(c *conn)
	abort(c *conn)
	endTunnel(t *tunnel, aborted bool, cause string, end func(*conn))
	tunnelBroke(t *tunnel, c *conn, errno syscall.Errno)
}

// redirector redirects one loop's clients to their nodes. It tracks the message boundaries of
// tunnels (move_follow.go), chooses the redirect message, and closes a tunnel between two messages.
type redirector struct {
	host     redirectHost
	snapshot *atomic.Pointer[core.Snapshot]

	partial        map[*tunnel]redirect.Partial // parser state of tunnels that are mid-message
	first          map[*tunnel][]byte           // clients' first bytes, for callbacks
	limits         map[*tunnel]uint32           // packet size limits of MQTT clients, if small
	moves          map[*tunnel]*move
	callbackCaller callbackCaller
}

func newRedirector(host redirectHost, e *Engine) redirector {
	return redirector{host: host, snapshot: e.opts.Snapshot, callbackCaller: callbackCaller{host: host, engine: e}}
}

func (r *redirector) prepare() {
	if r.moves == nil {
		r.partial = map[*tunnel]redirect.Partial{}
		r.first = map[*tunnel][]byte{}
		r.moves = map[*tunnel]*move{}
		r.limits = map[*tunnel]uint32{}
	}
}

// move is the state of a tunnel that is being moved.
type move struct {
	phase    movePhase
	since    mono.Time // start of the current phase
	bytes    int64     // the tunnel's byte count at the last tick
	nodeDead bool
	to       core.NodeID
	notice   *redirect.Notice // if nil, the client is sent message and closed
	text     string
	message  []byte
	cause    string // text for the access log
	why      core.MoveCause
}

type movePhase uint8

const (
	settling movePhase = iota
	awaitingCallback
	nodeRedirecting // the callback answered that the node will redirect the client
	dismissed
)

const (
	// moveTick is the minimum length of a pause. By then, any reply to the last message has
	// probably arrived.
	moveTick = 50 * time.Millisecond
	// A move waits for a pause until quietWait, then for both sides to be between messages until
	// bothSidesWait, and then for only the node to be between messages until moveDeadline.
	quietWait, bothSidesWait, moveDeadline = 400 * time.Millisecond, 700 * time.Millisecond, time.Second
	// leaveWait is how long a dismissed client may keep sending. It then has the same time again to
	// finish its last message.
	leaveWait = 500 * time.Millisecond
	// flushWait is how long a side that still has unsent output may take after the dismissal.
	flushWait = 5 * time.Second
	// nodeRedirectWait is how long a client may stay connected while its node is expected to
	// redirect it.
	nodeRedirectWait = 10 * time.Second
)

const (
	causeMidMessage      = "connection was moved in the middle of a message"
	causeRedirectIgnored = "client did not leave within 10 s of the node's redirect"
)

// moveTunnel starts moving a tunnel because another node owns its key. to is NoNode for a tunnel
// without a key.
func (r *redirector) moveTunnel(t *tunnel, pool *core.PoolView, to core.NodeRef) {
	if t.leaving() {
		return
	}
	m := r.startMove(t, moveCause(pool, t.Live, t.Key(), t.is(rekeyed)))
	m.nodeDead = pool.Liveness.IsDead(refOf(pool, t.Live))
	if to == core.NoNode {
		return
	}
	m.to = pool.Nodes[to].ID
	how := t.Redirect(r.snapshot.Load())
	switch notice := r.noticeFor(t.client, how, t.Key(), pool, to, t.Route().Port); {
	case notice == nil || !t.is(followed):
	case how.CallbackURL == "":
		m.notice = notice
		m.text = how.Text
	default:
		m.phase = awaitingCallback
		question := notice.Question(t.protocol, pool.ID, t.Node(), r.first[t])
		r.callbackCaller.ask(how, question, t.client, func(a redirect.Answer, failure string) { r.moveAnswered(t, a, failure) })
		return
	}
	if m.nodeDead {
		r.dismissNow(t)
	}
}

// releaseTunnel starts moving a tunnel because this balancer is shutting down.
func (r *redirector) releaseTunnel(t *tunnel) {
	if !t.leaving() {
		r.startMove(t, core.MovedByShutdown)
	}
}

// leaving reports whether the tunnel is already being moved or shut down.
func (t *tunnel) leaving() bool { return t.endingSince != 0 || t.is(moving) }

func (r *redirector) startMove(t *tunnel, why core.MoveCause) *move {
	m := &move{since: r.host.clock(), bytes: t.bytesIn + t.bytesOut, why: why}
	r.prepare()
	r.moves[t] = m
	t.flags |= moving
	r.host.arm(t.node, 0)
	r.host.arm(t.client, moveTick)
	return m
}

// noticeFor returns the notice that redirects a client to node. It returns nil if the route has no
// redirect, or if the client cannot be redirected to this node.
func (r *redirector) noticeFor(c *conn, how *core.Redirect, key string, pool *core.PoolView, node core.NodeRef, port string) *redirect.Notice {
	if c = c.socket(); how == nil || c == nil {
		return nil
	}
	// The client uses TLS, but the node's port is cleartext.
	if c.tls != nil && pool.Settings.TLS == nil && how.Text == "" && how.CallbackURL == "" {
		return nil
	}
	to, ok := redirect.TargetOf(&pool.Nodes[node], port)
	if !ok {
		return nil
	}
	notice := &redirect.Notice{Key: key, To: to, Balancer: how.Balancer}
	if own := cmp.Or(c.peer().To, r.host.socketAddr(c)); how.Balancer == "" && own.IsValid() {
		notice.Balancer = netip.AddrPortFrom(own.Addr().Unmap().WithZone(""), own.Port()).String()
	}
	return notice
}

func (r *redirector) moveAnswered(t *tunnel, a redirect.Answer, failure string) {
	m := r.moves[t]
	if m.phase != awaitingCallback { // the node was cut meanwhile
		return
	}
	m.phase = settling
	m.since = r.host.clock()
	m.message = a.Message
	m.cause = failure
	if m.nodeDead {
		r.dismissNow(t)
	} else if a.NodeRedirects {
		m.phase = nodeRedirecting
	}
}

// awaitCallback is called when the tunnel's node is cut. It returns true, at most once, if the
// tunnel should survive another eviction round because its callback has not answered yet.
func (r *redirector) awaitCallback(t *tunnel) bool {
	m := r.moves[t]
	if m == nil || m.phase != awaitingCallback || m.nodeDead {
		return false
	}
	m.nodeDead = true
	return true
}

func (r *redirector) continueMove(t *tunnel) {
	m := r.moves[t]
	f := r.framingOf(t)
	waited := r.host.clock().Sub(m.since)
	blocked := t.client.writeBlocked() || t.node.writeBlocked()
	quiet := m.bytes == t.bytesIn+t.bytesOut && !blocked
	m.bytes = t.bytesIn + t.bytesOut
	r.host.arm(t.client, moveTick)
	switch m.phase {
	case nodeRedirecting:
		if waited >= nodeRedirectWait {
			m.phase = settling
			m.since = r.host.clock()
			m.cause = causeRedirectIgnored
		}
	case settling:
		between := f.Between(redirect.Node) && !t.node.hasUnread()
		if waited >= moveDeadline || (between && ((quiet && f.Between(redirect.Client)) || (f.Framed(redirect.Node) && r.mustStop(t, t.node)))) {
			r.dismissNow(t)
		}
	case dismissed:
		switch {
		case waited >= flushWait && blocked:
			r.host.endTunnel(t, true, causeWriteTimeout, r.host.abort)
		case m.nodeDead && t.client.eof && !t.client.writeBlocked():
			r.host.endTunnel(t, false, "", r.host.abort)
		case waited >= 2*leaveWait && !blocked:
			end := r.host.close
			if !t.node.writeClosed && !f.Between(redirect.Client) {
				end = r.host.abort
				m.cause = causeMidMessage
			}
			r.host.endTunnel(t, false, "", end)
		case waited >= leaveWait && quiet && f.Between(redirect.Client):
			r.host.closeWrite(t.node)
		}
	}
}

func (c *conn) hasUnread() bool { return c.canRead && !c.eof }

// mustStop reports whether forwarding from this side must stop at the next message boundary.
func (r *redirector) mustStop(t *tunnel, from *conn) bool {
	m := r.moves[t]
	f := r.framingOf(t)
	waited := r.host.clock().Sub(m.since)
	if !from.toNode {
		return m.phase == dismissed && waited >= leaveWait
	}
	return m.phase == settling && (waited >= bothSidesWait || (waited >= quietWait && f.Between(redirect.Client)))
}

func (r *redirector) stopAfter(t *tunnel, to *conn, last []byte) syscall.Errno {
	if errno := r.host.write(to, last, nil); errno != 0 {
		return errno
	}
	if to == t.client {
		return r.dismiss(t)
	}
	r.host.closeWrite(to)
	return 0
}

// dismissNow dismisses the client immediately and reports whether the tunnel still exists. In the
// middle of a message it resets the tunnel instead, so that a partial message is not mistaken for a
// complete one.
func (r *redirector) dismissNow(t *tunnel) bool {
	m := r.moves[t]
	f := r.framingOf(t)
	if m.phase == dismissed {
		return true
	}
	if !t.client.writeClosed && (!f.Between(redirect.Node) || (!f.Framed(redirect.Node) && t.node.hasUnread())) {
		r.host.endTunnel(t, true, causeMidMessage, r.host.abort)
		return false
	}
	if errno := r.dismiss(t); errno != 0 {
		r.host.tunnelBroke(t, t.client, errno)
		return false
	}
	return true
}

func (r *redirector) dismiss(t *tunnel) (errno syscall.Errno) {
	m := r.moves[t]
	m.phase = dismissed
	m.since = r.host.clock()
	t.closedBy(core.ClosedByRoost)
	redirectMsg := t.protocol.Close(m.message)
	if m.notice != nil {
		m.notice.MaxPacket = r.limits[t]
		redirectMsg, _ = m.notice.Bytes(t.protocol, m.text)
	}
	if len(redirectMsg) > 0 && !t.client.writeClosed {
		t.bytesOut += int64(len(redirectMsg))
		errno = r.host.write(t.client, redirectMsg, nil)
	}
	r.host.closeWrite(t.client)
	return errno
}

// endMove completes the record of a moved tunnel. Once the client has been sent all its data, the
// move counts as clean however the two sides close, because many close with a reset.
func (r *redirector) endMove(t *tunnel, record *core.Record) {
	if !t.is(moving) {
		return
	}
	m := r.moves[t]
	delete(r.moves, t)
	if m.phase >= nodeRedirecting && !t.client.writeBlocked() {
		record.Aborted = false
		record.Cause = ""
		if m.phase == dismissed {
			r.host.close(t.client) // a reset could overtake the final message
		}
	}
	record.Moved = true
	record.MovedTo = m.to
	record.MoveCause = m.why
	record.Cause = cmp.Or(record.Cause, m.cause)
}
