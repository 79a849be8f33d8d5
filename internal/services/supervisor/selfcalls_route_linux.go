package supervisor

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"roost/internal/services/lifecycle"
	"roost/internal/services/sockets"
)

// A program's call to itself goes to its own queue, to which the kernel steers it. Until a gated program is ready, the
// gate hands the call over from a private socket instead. Two kinds of calls may reach another instance, because the caller
// might never accept them: those in a shared queue, since the caller may have a single thread, and those after SIGTERM.

// callSocket queues a gated program's calls to itself while it starts.
type callSocket struct {
	*probeSocket
	address string
	called  chan struct{} // signals that a call is queued
}

// target returns the address to which the program's calls to itself are forwarded.
func (p *program) target() string {
	if s := p.callSocket(); s != nil && !p.gate.hasOpened.Load() {
		return s.address
	}
	return p.address.target()
}

func (p *program) callSocket() *callSocket {
	if p.gate == nil {
		return nil
	}
	return p.gate.calls.Load()
}

// publishTaken copies p.taken for the goroutines that forward calls. After SIGTERM, it withdraws the copy.
func (p *program) publishTaken() {
	if p.terminating {
		p.ownSockets.Store(nil)
		return
	}
	p.ownSockets.Store(new(slices.Clone(p.taken)))
}

// callsItself is called just before the supervisor dials to for such a call. The program will see source as its client.
func (p *program) callsItself(source netip.AddrPort, to string) {
	p.ownCalls.begin(source)
	if s := p.callSocket(); s != nil && s.address == to {
		return
	}
	if a := p.arrivals.Load(); a != nil {
		a.Ignore()
	}
	if taken := p.ownSockets.Load(); taken != nil {
		p.address.steer(source, *taken)
	}
}

// calledItself is called after that dial.
func (p *program) calledItself(source netip.AddrPort, to string) {
	p.address.unsteer(source)
	if s := p.callSocket(); s != nil && s.address == to {
		select {
		case s.called <- struct{}{}:
		default:
		}
	}
}

// openCallSocket gives a starting, gated program its callSocket, until it exits.
func (i *instance) openCallSocket(p *program) error {
	if p.gate == nil || p.callSocket() != nil || i.machine.State != lifecycle.Starting {
		return nil
	}
	private, err := openProbeSocket()
	if err != nil {
		return err
	}
	s := &callSocket{private, fmt.Sprint("127.0.0.1:", private.port), make(chan struct{}, 1)}
	p.gate.calls.Store(s)
	i.service.running.Go(func() {
		defer s.close()
		i.wakeForCalls(p, s)
	})
	return nil
}

// wakeForCalls makes the program call accept while a call is queued, since it polls only its listener.
func (i *instance) wakeForCalls(p *program, s *callSocket) {
	var again <-chan time.Time
	for wait := wakeAcceptDelay; ; {
		select {
		case <-p.ended:
			return
		case <-s.called:
			wait = wakeAcceptDelay
		case <-again:
			wait = min(2*wait, checkTime)
		}
		if n, _ := sockets.Queued(s.file); n > 0 {
			i.wakeForProbe(p)
			again = time.After(wait)
		}
	}
}
