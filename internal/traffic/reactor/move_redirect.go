package reactor

import (
	"cmp"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"roost"
	"roost/internal/traffic/redirect"
)

// The client of a tunnel is sent away in this order. Bytes go on in both directions until dismiss, and to the node after it.
//
//	moveTunnel, releaseTunnel   begin
//	moveAnswered                the user's callback has said what to do (move_redirect_ask.go)
//	continueMove                every moveTick: wait for a quiet moment between messages, and later for both sides to close
//	mustStop, stopAfter         there is no such moment: take the end of a message in what was just read
//	dismiss                     write the last words, and close that direction
//	endMove                     the tunnel ends

// redirects is what a loop keeps to tell clients their nodes.
type redirects struct {
	partial map[*tunnel]redirect.Partial // of those that are inside a message
	first   map[*tunnel][]byte           // what clients began with, for callbacks
	limits  map[*tunnel]uint32           // of MQTT clients that take only small packets
	moves   map[*tunnel]*move
	asker   asker
}

func (r *redirects) prepare() {
	if r.moves == nil {
		r.partial, r.first, r.moves = map[*tunnel]redirect.Partial{}, map[*tunnel][]byte{}, map[*tunnel]*move{}
		r.limits = map[*tunnel]uint32{}
	}
}

// move is the state of a tunnel whose client is being sent away.
type move struct {
	phase    movePhase
	since    int64 // the phase began
	bytes    int64 // of the tunnel, at the last tick
	nodeDead bool
	to       roost.NodeID
	notice   *redirect.Notice // nil: the client is closed after message
	text     string
	message  []byte
	cause    string // for the log
}

type movePhase uint8

const (
	settling movePhase = iota
	asking
	nodeTells // the callback said so
	dismissed
)

const (
	// moveTick is the shortest quiet moment. An answer to the last message has most likely come by then.
	moveTick = 50 * time.Millisecond
	// A move waits for a quiet moment, then for both sides to be between messages, then for the node alone.
	quietWait, bothWait, moveDeadline = 400 * time.Millisecond, 700 * time.Millisecond, time.Second
	// leaveWait is how long a dismissed client may still send, and then again how long its last message may take.
	leaveWait = 500 * time.Millisecond
	// flushWait is the same for a side that has not taken all that was written to it.
	flushWait = 5 * time.Second
	// nodeTellsWait is how long a client may stay whose node is to tell it.
	nodeTellsWait = 10 * time.Second
)

const causeMidMessage = "it had to move inside a message"

// moveTunnel sends the client away, because another node owns its key.
func (l *loop) moveTunnel(t *tunnel, pool *roost.PoolView, to roost.NodeRef) {
	if t.leaving() {
		return
	}
	m := l.startMove(t)
	at := slices.IndexFunc(pool.Nodes, func(n roost.NodeView) bool { return n.Live == t.Live })
	m.to, m.nodeDead = pool.Nodes[to].ID, at >= 0 && pool.Liveness.IsDead(roost.NodeRef(at))
	how := t.Redirect(l.engine.opts.Snapshot.Load())
	switch notice := l.noticeFor(t.client, how, t.Key(), &pool.Nodes[to], t.Route().Port); {
	case notice == nil || !t.is(followed):
	case how.Ask == "":
		m.notice, m.text = notice, how.Text
	default:
		m.phase = asking
		question := notice.Question(t.protocol, pool.ID, t.Node(), l.redirects.first[t])
		l.ask(how, question, t.client, func(a redirect.Answer, failure string) { l.moveAnswered(t, a, failure) })
		return
	}
	if m.nodeDead {
		l.dismissNow(t)
	}
}

// releaseTunnel sends the client away, because this balancer ends.
func (l *loop) releaseTunnel(t *tunnel) {
	if !t.leaving() {
		l.startMove(t)
	}
}

// leaving reports whether the client was sent away, or is about to be.
func (t *tunnel) leaving() bool { return t.endingSince != 0 || t.is(moving) }

func (l *loop) startMove(t *tunnel) *move {
	m := &move{since: l.mono, bytes: t.bytesIn + t.bytesOut}
	l.redirects.prepare()
	l.redirects.moves[t] = m
	t.flags |= moving
	l.arm(t.node, 0)
	l.arm(t.client, moveTick)
	return m
}

// noticeFor returns nil if the client is not to be told a node, or can't be told this one.
func (l *loop) noticeFor(c *conn, how *roost.Redirect, key string, node *roost.NodeView, port string) *redirect.Notice {
	if c = c.socket(); how == nil || c == nil {
		return nil
	}
	to, ok := redirect.TargetOf(node, port)
	if !ok {
		return nil
	}
	notice := &redirect.Notice{Key: key, To: to, Balancer: how.Balancer}
	if own := cmp.Or(c.peer().To, l.kernel.localAddr(c.fd)); how.Balancer == "" && own.IsValid() {
		notice.Balancer = netip.AddrPortFrom(own.Addr().Unmap().WithZone(""), own.Port()).String()
	}
	return notice
}

func (l *loop) moveAnswered(t *tunnel, a redirect.Answer, failure string) {
	m := l.redirects.moves[t]
	if m.phase != asking { // the node was cut meanwhile
		return
	}
	m.phase, m.since, m.message, m.cause = settling, l.mono, a.Message, failure
	if m.nodeDead {
		l.dismissNow(t)
	} else if a.NodeTells {
		m.phase = nodeTells
	}
}

func (l *loop) continueMove(t *tunnel) {
	m, f := l.redirects.moves[t], l.framingOf(t)
	waited, blocked := time.Duration(l.mono-m.since), t.client.writeBlocked() || t.node.writeBlocked()
	quiet := m.bytes == t.bytesIn+t.bytesOut && !blocked
	m.bytes = t.bytesIn + t.bytesOut
	l.arm(t.client, moveTick)
	switch m.phase {
	case nodeTells:
		if waited >= nodeTellsWait {
			m.phase, m.since, m.cause = settling, l.mono, "its node was to tell it, and it stayed"
		}
	case settling:
		between := f.Between(redirect.Node) && !t.node.hasUnread()
		if waited >= moveDeadline || between && (quiet && f.Between(redirect.Client) || f.Framed(redirect.Node) && l.mustStop(t, t.node)) {
			l.dismissNow(t)
		}
	case dismissed:
		switch {
		case waited >= flushWait && blocked:
			l.endTunnel(t, true, causeSlow, l.abort)
		case m.nodeDead && t.client.eof && !t.client.writeBlocked():
			l.endTunnel(t, false, "", l.abort)
		case waited >= 2*leaveWait && !blocked:
			end := l.close
			if !t.node.writeClosed && !f.Between(redirect.Client) {
				end, m.cause = l.abort, causeMidMessage
			}
			l.endTunnel(t, false, "", end)
		case waited >= leaveWait && quiet && f.Between(redirect.Client):
			l.closeWrite(t.node)
		}
	}
}

func (c *conn) hasUnread() bool { return c.canRead && !c.eof }

// mustStop reports whether the next end of a message is the end of what a side may send.
func (l *loop) mustStop(t *tunnel, from *conn) bool {
	m, f := l.redirects.moves[t], l.framingOf(t)
	waited := time.Duration(l.mono - m.since)
	if !from.toNode {
		return m.phase == dismissed && waited >= leaveWait
	}
	return m.phase == settling && (waited >= bothWait || waited >= quietWait && f.Between(redirect.Client))
}

func (l *loop) stopAfter(t *tunnel, to *conn, last []byte) syscall.Errno {
	if errno := l.write(to, last, nil); errno != 0 {
		return errno
	}
	if to == t.client {
		return l.dismiss(t)
	}
	l.closeWrite(to)
	return 0
}

// dismissNow reports whether the tunnel still exists. Inside a message it is reset, so that a part is not taken for the whole.
func (l *loop) dismissNow(t *tunnel) bool {
	m, f := l.redirects.moves[t], l.framingOf(t)
	if m.phase == dismissed {
		return true
	}
	if !t.client.writeClosed && (!f.Between(redirect.Node) || !f.Framed(redirect.Node) && t.node.hasUnread()) {
		l.endTunnel(t, true, causeMidMessage, l.abort)
		return false
	}
	if errno := l.dismiss(t); errno != 0 {
		l.tunnelBroke(t, t.client, errno)
		return false
	}
	return true
}

func (l *loop) dismiss(t *tunnel) (errno syscall.Errno) {
	m := l.redirects.moves[t]
	m.phase, m.since = dismissed, l.mono
	words := t.protocol.Close(m.message)
	if m.notice != nil {
		m.notice.MaxPacket = l.redirects.limits[t]
		words, _ = m.notice.Words(t.protocol, m.text)
	}
	if len(words) > 0 && !t.client.writeClosed {
		t.bytesOut += int64(len(words))
		errno = l.write(t.client, words, nil)
	}
	l.closeWrite(t.client)
	return errno
}

// endMove completes the record. Once the client has all its bytes it does not matter how the two sides close: many reset.
func (l *loop) endMove(t *tunnel, r *roost.Record) {
	if !t.is(moving) {
		return
	}
	m := l.redirects.moves[t]
	delete(l.redirects.moves, t)
	if m.phase >= nodeTells && !t.client.writeBlocked() {
		r.Aborted, r.Cause = false, ""
		if m.phase == dismissed {
			l.close(t.client) // a reset could overtake the last words
		}
	}
	r.Moved, r.MovedTo, r.Cause = true, m.to, cmp.Or(r.Cause, m.cause)
}
