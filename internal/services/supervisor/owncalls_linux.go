package supervisor

import (
	"maps"
	"net/netip"
	"sync"
	"time"

	"roost/internal/services/lifecycle"
)

// refuseOwnCalls is called before a program is stopped. If no program follows it, its connections to
// itself are reset from now on, because they would wait at the service's address and start it again.
func (i *instance) refuseOwnCalls() {
	if i == i.service.first && i.machine.Then == lifecycle.ThenStop {
		i.program.ownCalls.refuse()
	}
}

// ownCalls records a program's recent connections to itself, such as its container's health checks.
type ownCalls struct {
	mu      sync.Mutex // guards the fields below
	calls   map[netip.AddrPort]ownCall
	taken   int64 // time of the last call of takeDuration
	refused bool
	dials   map[chan struct{}]bool // each is closed when its dial has returned
}

type ownCall struct {
	began int64
	ended int64 // 0 while it is open
}

func (c ownCall) expired() bool { return now()-c.began >= int64(healthCheckTime) }

// beginDial reports whether a call may be forwarded. If so, the caller calls done after its dial.
func (o *ownCalls) beginDial() (done func(), ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.refused {
		return nil, false
	}
	if o.dials == nil {
		o.dials = map[chan struct{}]bool{}
	}
	dialed := make(chan struct{})
	o.dials[dialed] = true
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		delete(o.dials, dialed)
		close(dialed)
	}, true
}

// refuse prevents further calls, and waits until the earlier ones have reached the program's queue.
// The wait is limited, because a dial hangs while that queue is full.
func (o *ownCalls) refuse() {
	o.mu.Lock()
	o.refused = true
	dials := maps.Clone(o.dials)
	o.mu.Unlock()
	timeout := time.After(synTime / 4)
	for dialed := range dials {
		select {
		case <-dialed:
		case <-timeout:
			return
		}
	}
}

func (o *ownCalls) begin(source netip.AddrPort) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.calls == nil {
		o.calls = map[netip.AddrPort]ownCall{}
	}
	o.calls[source] = ownCall{began: now()}
}

func (o *ownCalls) end(source netip.AddrPort) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c, ok := o.calls[source]; ok {
		c.ended = now()
		o.calls[source] = c
	}
}

// includes reports whether a client is one of the calls. Calls that have just ended are included,
// because the caller's list of connections may be older.
func (o *ownCalls) includes(client netip.AddrPort) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	c, ok := o.calls[client]
	return ok && !c.expired()
}

func (o *ownCalls) anyOpen() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, c := range o.calls {
		if c.ended == 0 && !c.expired() {
			return true
		}
	}
	return false
}

// takeDuration returns how long the calls were open since it was last called, and drops those that
// have ended or expired.
func (o *ownCalls) takeDuration() (sum time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	at := now()
	for source, c := range o.calls {
		end := c.ended
		if end == 0 {
			end = at
		}
		sum += time.Duration(end - max(c.began, o.taken))
		if c.ended != 0 || c.expired() {
			delete(o.calls, source)
		}
	}
	o.taken = at
	return sum
}
