package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/engine/kernel"
)

// A connection relayed through a peer costs both sides a TLS handshake, which is as expensive as
// dozens of requests. After a network partition, all waiting requests arrive at once. If each
// dialed, the handshakes would use up the time needed to serve the earlier requests, and the
// overload would never end. So while connections to a node are being returned to the pool, requests
// wait to reuse them. If none are returned, because responses are slow or the node closes after
// each one, connections are dialed on demand.
//
//	dialRelayed     wait, or
//	startRelayDial  start a goroutine that connects through the peer
//	relayDone       continue with a socket pair (relay_bridge.go), or wait if the peer is full
//	makeRoom        close an idle connection through that peer
const (
	// maxRelayDials is the maximum number of concurrent dials through one peer. It is divided among
	// the loops, and each gets at least one.
	maxRelayDials = 4
	// relayRetry is how long a request waits for reuse before a new connection is dialed for it. It
	// is also the minimum interval between such dials per peer, and the backoff after a peer
	// reports that it is full.
	relayRetry = 50 * time.Millisecond
	// relayReuse is how long requests prefer waiting to dialing after a connection was returned to
	// the pool. It allows for busy machines, where everything is slower and new connections add to
	// the load.
	relayReuse = 4 * relayRetry
	// relayTimeout is the dial timeout for pools without a connect timeout. It is also how long a
	// peer is remembered as full.
	relayTimeout = 2 * time.Second
	// relayIdle is the idle timeout of a relayed connection. It is short because the peer allows
	// few relayed connections and waits for them when it shuts down.
	relayIdle = 3 * time.Second
)

// relayPeer is a loop's state for relaying through one peer.
type relayPeer struct {
	dials      int       // dials in progress
	nextGrowth mono.Time // earliest time to dial while connections are being reused
	fullUntil  mono.Time // the peer counts as full until then, and is probed by single dials
	nextProbe  mono.Time // earliest time of the next such probe

	ask func(*relayPeer, pendingDial) // startRelayDial
}

var errNoPeer = errors.New("no other balancer to relay through")

func (l *loop) dialRelayed(d *dialing) {
	member := d.attempt.Via.Member
	p := l.relayPeers[member]
	if p == nil {
		p = &relayPeer{ask: l.startRelayDial}
		l.relayPeers[member] = p // never removed; there are few member names
	}
	loops := len(l.engine.loops)
	reused := l.recentlyReturned(d)
	busy := p.dials >= max(1, maxRelayDials/loops)
	full := l.now < min(p.fullUntil, p.nextProbe)
	if busy || full || (reused && l.now < max(p.nextGrowth, d.began.Add(relayRetry))) {
		l.wait(d, phaseRelayLimit)
		return
	}
	p.dials++
	p.nextProbe = l.now.Add(time.Duration(loops) * relayRetry)
	if reused {
		p.nextGrowth = p.nextProbe
	}
	p.ask(p, pendingDial{d, d.id})
}

// startRelayDial starts a goroutine that connects through the peer and then runs the bridge.
func (l *loop) startRelayDial(p *relayPeer, pending pendingDial) {
	way := *pending.dialing.attempt.Via
	limit := pending.dialing.deadline.Sub(l.now)
	way.Port = pending.dialing.attempt.Port
	l.engine.background.Go(func() {
		b, err := l.engine.connectRelay(&way, limit)
		posted := l.post(func(l *loop) { l.relayDone(p, pending, b, err) })
		if err != nil {
			return
		}
		if !posted {
			syscall.Close(int(b.fd))
		}
		b.run(l.engine.ctx)
	})
}

func (e *Engine) connectRelay(way *core.RelayPath, limit time.Duration) (*bridge, error) {
	if e.opts.Relay == nil {
		return nil, errNoPeer
	}
	ctx, cancel := context.WithTimeout(e.ctx, limit)
	defer cancel()
	far, err := e.opts.Relay(ctx, way)
	if err != nil {
		return nil, err
	}
	return newBridge(far)
}

// recentlyReturned reports whether a connection that the dial could use was recently returned to
// the pool.
func (l *loop) recentlyReturned(d *dialing) bool {
	return d.reuses() && !d.http2 && !d.attempt.Fresh && !d.exchange.needsOwnConn() && d.conns.lastPut != 0 && l.now.Sub(d.conns.lastPut) < relayReuse
}

func (l *loop) relayDone(p *relayPeer, pending pendingDial, b *bridge, err error) {
	p.dials--
	l.waitersDue = true
	full := errors.Is(err, syscall.EAGAIN)
	if full {
		p.fullUntil = l.now.Add(relayTimeout)
	} else if err == nil {
		p.nextProbe = 0 // the peer may have room for more
	}
	if pending.isOver() {
		if b != nil {
			l.kernel.Close(b.fd)
			b.release()
		}
		return
	}
	d := pending.dialing
	defer l.recoverPanic(d.client)
	if err == nil {
		if d.http2 {
			b.control(func(fd int) { kernel.SetTCPOptions(fd); kernel.SetSharedOptions(fd) })
		}
		if node := l.addNode(d, b.fd, b); node != nil {
			l.connected(d)
		}
		return
	}
	member := d.attempt.Via.Member
	d.fault = core.FaultRelay
	d.err = fmt.Errorf("relay through %s: %w", member, err)
	if !full {
		l.dialFailed(d, d.fault, d.err)
		return
	}
	switch {
	case l.recentlyReturned(d):
	case l.makeRoom(member):
		p.nextProbe = 0
	default:
		for _, other := range l.engine.loops {
			if other != l {
				other.post(func(l *loop) { l.makeRoom(member) })
			}
		}
	}
	l.wait(d, phaseRelayLimit)
}

// makeRoom closes an idle connection through member, taken from the node that has the most, and
// reports whether it did. If none is idle, it arranges for the next returned connection to be
// closed.
func (l *loop) makeRoom(member core.MemberID) bool {
	var most *idleConns
	for _, ports := range l.relayedConns {
		for _, conns := range ports {
			if conns.via == member && (most == nil || cmp.Or(cmp.Compare(len(conns.list), len(most.list)), cmp.Compare(conns.lastPut, most.lastPut)) > 0) {
				most = conns
			}
		}
	}
	if most == nil {
		return false
	}
	most.closeNextReturned = len(most.list) == 0
	if !most.closeNextReturned {
		l.close(most.list[0])
	}
	return !most.closeNextReturned
}
