package reactor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"roost"
)

// A connection through another balancer costs a TLS handshake on both sides, as much as dozens of requests. When a network is cut, all
// that waited comes at once. If each made a connection, handshakes would take the time in which those before it could be served, and that
// never ends. So while connections to a node are given back, requests wait for those. Where none are, because responses take long or the
// node closes after each, they are made as they are needed.
//
//	dialRelayed   wait, or
//	askRelay      have a goroutine ask the other balancer
//	relayDone     it has answered: go on with a socket pair (relay_bridge.go), or wait for room
//	makeRoom      close an idle connection through that balancer
const (
	// maxRelayDials is how many connections through one balancer are made at once. Each loop has its share, and at least one.
	maxRelayDials = 4
	// relayRetry is how long a request waits before one more connection is made for it, one in that time through each balancer, and
	// after how long a balancer that had no room is asked again.
	relayRetry = 50 * time.Millisecond
	// relayReuse is how long after one was given back others are waited for. On busy machines all takes longer, and connections that are
	// made then make it worse.
	relayReuse = 4 * relayRetry
	// relayTimeout bounds the wait where connecting has no limit, and is how long a lack of room is remembered.
	relayTimeout = 2 * time.Second
	// relayIdle is how long an idle one is kept: the other balancer has few places, and waits for them when it ends.
	relayIdle = 3 * time.Second
)

// relayPeer is what a loop knows of the way through one other balancer.
type relayPeer struct {
	dials      int   // under way
	nextGrowth int64 // when a connection may be made although others are given back
	fullUntil  int64 // it had no room. Until then one dial at a time finds out,
	nextAsk    int64 // at this time

	ask func(*relayPeer, pendingDial) // askRelay
}

var errAlone = errors.New("there is no other balancer")

func (l *loop) dialRelayed(d *dialing) {
	member := d.attempt.Via.Member
	p := l.relayPeers[member]
	if p == nil {
		p = &relayPeer{ask: l.askRelay}
		l.relayPeers[member] = p // members are few, and so are their names
	}
	loops, reused := len(l.engine.loops), l.givenBack(d)
	busy := p.dials >= max(1, maxRelayDials/loops)
	full := l.mono < min(p.fullUntil, p.nextAsk)
	if busy || full || reused && l.mono < max(p.nextGrowth, d.began+int64(relayRetry)) {
		l.wait(d, waitsRelay)
		return
	}
	p.dials++
	p.nextAsk = l.mono + int64(loops)*int64(relayRetry)
	if reused {
		p.nextGrowth = p.nextAsk
	}
	p.ask(p, pendingDial{d, d.id})
}

// askRelay starts the goroutine that connects, and then runs the bridge.
func (l *loop) askRelay(p *relayPeer, pending pendingDial) {
	way, limit := *pending.dialing.attempt.Via, time.Duration(pending.dialing.deadline-l.mono)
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

func (e *Engine) connectRelay(way *roost.Way, limit time.Duration) (*bridge, error) {
	if e.opts.Relay == nil {
		return nil, errAlone
	}
	ctx, cancel := context.WithTimeout(e.ctx, limit)
	defer cancel()
	far, err := e.opts.Relay(ctx, way)
	if err != nil {
		return nil, err
	}
	return newBridge(far)
}

// givenBack reports whether a connection that the dial could use was given back a moment ago.
func (l *loop) givenBack(d *dialing) bool {
	return d.reuses() && !d.http2 && !d.attempt.Fresh && d.conns.lastPut != 0 && l.mono-d.conns.lastPut < int64(relayReuse)
}

func (l *loop) relayDone(p *relayPeer, pending pendingDial, b *bridge, err error) {
	p.dials--
	l.waitersDue = true
	full := errors.Is(err, syscall.EAGAIN)
	if full {
		p.fullUntil = l.mono + int64(relayTimeout)
	} else if err == nil {
		p.nextAsk = 0 // there may be room for more
	}
	if pending.isOver() {
		if b != nil {
			l.kernel.close(b.fd)
			b.release()
		}
		return
	}
	d := pending.dialing
	defer l.recoverPanic(d.client)
	if err == nil {
		if d.http2 {
			b.control(func(fd int) { setTCPOptions(fd); setSharedOptions(fd) })
		}
		if node := l.addNode(d, b.fd, b); node != nil {
			l.connected(d)
		}
		return
	}
	member := d.attempt.Via.Member
	if d.fault, d.err = roost.FaultRelay, fmt.Errorf("through %s: %w", member, err); !full {
		l.dialFailed(d, d.fault, d.err)
		return
	}
	switch {
	case l.givenBack(d):
	case l.makeRoom(member):
		p.nextAsk = 0
	default:
		for _, other := range l.engine.loops {
			if other != l {
				other.post(func(l *loop) { l.makeRoom(member) })
			}
		}
	}
	l.wait(d, waitsRelay)
}

// makeRoom closes a connection of the node that has most, and reports whether there was one. Else the next one that is given back goes.
func (l *loop) makeRoom(member roost.MemberID) bool {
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
	if most.yields = len(most.list) == 0; !most.yields {
		l.close(most.list[0])
	}
	return !most.yields
}
