package engine

import "roost/internal/core/mono"

// horizon is the time up to which a loop has received the events of all its sockets. An overloaded or paused loop
// gets events late, and must not take its own delay for a peer's.
//
// A wait that leaves no event behind moves the horizon to the present. While waits are full, the horizon moves
// in rounds: the kernel reports sockets in turn, so each has had its turn after as many events as there are sockets.
type horizon struct {
	at         mono.Time
	roundBegan mono.Time
	roundLeft  int // events until the end of the round; 0 or less if there is none
}

// reach records a wait that has left no event behind.
func (h *horizon) reach(now mono.Time) {
	h.at = now
	h.roundLeft = 0
}

// advance records a wait that has returned only some of the pending events.
func (h *horizon) advance(events, sockets int, now mono.Time) {
	if h.roundLeft <= 0 {
		h.roundBegan = now
		h.roundLeft = sockets
	}
	h.roundLeft -= events
	if h.roundLeft <= 0 {
		h.at = h.roundBegan
	}
}

// moveHorizon accounts for a wait that has returned n events, or was interrupted, as it is by a pause of the process.
func (l *loop) moveHorizon(n int, interrupted bool) {
	wasFull := n >= maxEvents-1 // the kernel may have used a place for its own alarm
	if !wasFull && !interrupted {
		l.horizon.reach(l.now)
		return
	}
	l.horizon.advance(n, l.slab.used+len(l.sockets)+1, l.now) // one more for kernel.TokenWake
	l.wakeBy(l.now)
}
