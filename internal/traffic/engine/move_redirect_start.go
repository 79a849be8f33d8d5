package engine

import (
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/protocol/redirect"
	"roost/internal/traffic/proxy"
)

// A route can redirect each new client to its node. The attempt that chose the node lasts until the
// client is either redirected or proxied as usual.
//
//	redirectTCP, redirectExchange          a node has been chosen
//	readFirstMessage                       wait for the first message of a raw TCP connection
//	redirectAfterFirstMessage              that message has arrived, or the wait has timed out
//	buildRedirect                          build the redirect, using the user's callback if any
//	sendTCPRedirect, sendExchangeRedirect  write the redirect and close

// protocolDetectWait is how long a client has to reveal its protocol. The client may be waiting for
// the server to send first.
const protocolDetectWait = time.Second

// redirectTCP redirects a new TCP client if its route requires it. It reports whether it has taken
// over the client.
func (l *loop) redirectTCP(t *tunnel) bool {
	how := t.session.Record.Route.Redirect
	if how == nil || !how.AtStart || t.session.Carried {
		return false
	}
	t.flags |= awaitsFirst
	if how.Text != "" {
		l.redirectAfterFirstMessage(t)
	} else {
		l.arm(t.client, protocolDetectWait)
		l.readFirstMessage(t)
	}
	return true
}

func framingAfter(p redirect.Protocol, first []byte) *redirect.Framing {
	f := &redirect.Framing{Protocol: p}
	f.Scan(redirect.Client, first)
	return f
}

// readFirstMessage reads the client's first message. It never grows the input buffer, because the
// TCP session points into it.
func (l *loop) readFirstMessage(t *tunnel) {
	c := t.client
	if c.input == nil {
		c.input = l.buffers.Get(redirect.MaxFirst)
	}
	for in := c.input; !c.eof && len(in.B) < cap(in.B) && !framingAfter(redirect.Protocol{}, in.Bytes()).Introduced(); {
		n, errno := l.recv(c, in.B[len(in.B):cap(in.B)])
		if errno == syscall.EAGAIN {
			return
		}
		if errno != 0 {
			l.tcpFailed(t, core.StageConnect, core.FaultClientGone, errClientLeft)
			return
		}
		in.B = in.B[:len(in.B)+n]
		c.eof = n == 0
	}
	l.redirectAfterFirstMessage(t)
}

func (l *loop) redirectAfterFirstMessage(t *tunnel) {
	tcp := t.session
	t.flags &^= awaitsFirst
	l.arm(t.client, 0)
	notice := l.redirects.startNotice(t.client, &tcp.Record, tcp.Pool, tcp.Attempt.Node)
	l.redirects.buildRedirect(&tcp.dialing, &tcp.Record, notice, redirect.Protocol{}, l.input(t.client), func(redirectMsg []byte, redirected bool) {
		tcp.Carried = !redirected
		if redirected {
			l.sendTCPRedirect(t, redirectMsg)
		} else if !l.throttleTCP(t) {
			l.startDial(&tcp.dialing)
		}
	})
}

// redirectExchange is like redirectTCP for an HTTP request.
func (l *loop) redirectExchange(ex *exchange, input []byte) bool {
	how := ex.Record.Route.Redirect
	if !ex.Redirects || !how.AtStart || ex.Carried {
		return false
	}
	notice := l.redirects.startNotice(ex.client, &ex.Record, ex.Pool, ex.Attempt.Node)
	// Browsers do not follow a 307 in a WebSocket handshake.
	inFrames := ex.Switched || (ex.OpensWebSocket() && (how.Text != "" || how.CallbackURL != "" || ex.HasOrigin()))
	if notice == nil || (!inFrames && !ex.MayRedirect()) {
		return false
	}
	l.saveInput(ex.client, input)
	if !inFrames {
		ex.Close = ex.Close || !ex.ReqBody.Body.Done()
		l.sendExchangeRedirect(ex, ex.AppendNodeRedirect(l.writeBuf[:0], notice.To.Address, l.now))
		return true
	}
	l.redirects.buildRedirect(ex.ownDial(), &ex.Record, notice, redirect.WebSocket(), l.input(ex.client), func(redirectMsg []byte, redirected bool) {
		ex.Carried = !redirected
		if !redirected {
			l.connectNode(ex, l.input(ex.client))
			return
		}
		out := l.writeBuf[:0]
		if !ex.Switched {
			out = ex.AppendSwitch(out, l.now)
		}
		ex.Close = true
		ex.Record.Upgraded = true
		ex.Record.BytesOut = int64(len(redirectMsg))
		ex.Record.Status = 101
		if ex.peer.HTTP2 {
			ex.Record.Status = 200 // the status that an HTTP/2 client receives
		}
		l.sendExchangeRedirect(ex, append(out, redirectMsg...))
	})
	return true
}

func (r *redirector) startNotice(c *conn, record *core.Record, pool *core.PoolView, node core.NodeRef) *redirect.Notice {
	notice := r.noticeFor(c, record.Route.Redirect, string(record.Key), pool, node, record.Route.Port)
	if notice != nil {
		notice.AtStart = true
	}
	return notice
}

// buildRedirect builds the redirect message and passes it to done, unless the attempt ends first.
// If redirected is false, the client must be proxied instead.
func (r *redirector) buildRedirect(d *dialing, record *core.Record, notice *redirect.Notice, p redirect.Protocol, first []byte,
	done func(redirectMsg []byte, redirected bool)) {
	how := record.Route.Redirect
	pending := pendingDial{d, d.id}
	switch p = framingAfter(p, first).Protocol; {
	case notice == nil:
		done(nil, false)
	case how.CallbackURL == "":
		notice.MaxPacket = packetLimit(p, first)
		done(notice.Bytes(p, how.Text))
	default:
		r.callbackCaller.ask(how, notice.Question(p, record.Pool, "", first), d.client, func(a redirect.Answer, failure string) {
			if !pending.isOver() {
				done(p.Close(a.Message), failure == "" && !a.NodeRedirects)
			}
		})
	}
}

func (l *loop) sendTCPRedirect(t *tunnel, redirectMsg []byte) {
	tcp := t.session
	c := t.client
	pool := t.session.Attempt.Pool
	pool.NoteUse(tcp.Attempt.Key) // this client will not appear in any census
	tcp.Abandon()
	r := tcp.Finish(proxy.LocalReply{}, l.now)
	l.noteGroup(r.Pool, r.Route, unsafeString(r.Key))
	r.Reason = ""
	r.Moved = true
	r.MovedTo = r.Node
	r.BytesIn = int64(len(l.input(c)))
	r.BytesOut = int64(len(redirectMsg))
	r.Aborted = len(redirectMsg) > 0 && l.write(c, redirectMsg, nil) != 0
	l.report(r)
	l.freeTCPSession(tcp)
	c.tunnel = nil
	l.startLinger(c)
	if pool.Waiting.Load() > 0 {
		l.wakeQueue(pool)
	}
}

func (l *loop) sendExchangeRedirect(ex *exchange, out []byte) {
	pool := ex.Attempt.Pool
	pool.NoteUse(ex.Attempt.Key) // this client will not appear in any census
	l.noteGroup(ex.Record.Pool, ex.Record.Route, unsafeString(ex.Record.Key))
	ex.Abandon()
	ex.Record.Moved = true
	ex.Record.MovedTo = ex.Record.Node
	if errno := l.write(ex.client, out, nil); errno != 0 {
		ex.Record.Aborted = true
		ex.Close = true
	}
	l.endAfterFlush(ex, ex.Close)
	if pool.Waiting.Load() > 0 {
		l.wakeQueue(pool)
	}
}
