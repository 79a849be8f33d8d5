package serve

import (
	"context"
	"fmt"
	"os"
	"time"

	"roost/internal/core/mono"
)

// Clients keep arriving after a balancer receives SIGTERM. Kubernetes removes a pod from its
// Service at the moment it sends the signal, and other machines see that only seconds later. Load
// balancers poll /readyz only at intervals. The balancer therefore keeps serving normally during a
// drain delay.

const (
	// announceFor is the final part of the drain delay, in which responses announce that their
	// connection will close. Clients then reconnect, by now to another balancer, before the sockets
	// close.
	announceFor = 2 * time.Second
	// quietAfter is how long no client must have arrived for the delay to end early.
	quietAfter = 2 * time.Second
	// quietCheckEvery is how often that condition is checked.
	quietCheckEvery = 50 * time.Millisecond
)

// visits records approximately when the last client exchange ended.
type visits struct{ last mono.Atomic }

// note records that an exchange ended. All event loops call it on the request path, so it writes at
// most ten times a second to avoid cache line contention.
func (v *visits) note(now mono.Time) {
	if now.Sub(v.last.Load()) > 100*time.Millisecond {
		v.last.Store(now)
	}
}

// arrivals tracks recent client activity to estimate whether more clients will arrive.
type arrivals struct {
	clients int64     // open connections at the last check
	last    mono.Time // time of the last observed client activity
}

// expected reports whether a client was active within quietAfter. Call it frequently, with the end
// time of the last exchange and the number of open connections.
func (a *arrivals) expected(now, ended mono.Time, clients int64) bool {
	if clients > a.clients {
		a.last = now
	}
	a.clients = clients
	a.last = max(a.last, ended)
	return now.Sub(a.last) < quietAfter
}

// delayDrain keeps serving normally until DrainDelay has passed since began. With DelayWhileBusy,
// it returns earlier if clients stop arriving. SkipDelay or the cancellation of ctx ends the delay
// immediately.
func (b *Balancer) delayDrain(ctx context.Context, began time.Time) {
	delay := b.o.DrainDelay - time.Since(began)
	if delay <= 0 {
		return
	}
	over := time.NewTimer(delay)
	announce := time.NewTimer(delay - min(announceFor, delay/2))
	defer over.Stop()
	defer announce.Stop()
	check := time.NewTicker(quietCheckEvery)
	defer check.Stop()
	clients := arrivals{clients: b.open()}
	for {
		if b.o.DelayWhileBusy && !clients.expected(mono.Now(), b.visits.last.Load(), b.open()) {
			return
		}
		select {
		case <-check.C:
		case <-announce.C:
			b.announceClose()
		case <-over.C:
			return
		case <-b.delaySkipped.Done():
			return
		case <-ctx.Done():
			return
		}
	}
}

// announceClose makes responses announce that their connection will close (with GOAWAY in HTTP/2),
// while new connections are still accepted. It does so by removing all listeners from control's
// configuration without retiring them in the engine.
func (b *Balancer) announceClose() {
	if err := b.withdrawListeners(); err != nil {
		b.log.Warn("failed to notify clients that their connections will close", "error", err)
	}
}

// ResolveDrainDelay validates DrainDelay if the operator gave it, and otherwise sets the default. A
// given delay always applies in full. So does the default in Kubernetes, which routes clients to a
// terminating pod for some seconds. Elsewhere the default delay ends as soon as clients stop
// arriving.
func (o *Options) ResolveDrainDelay(given bool) error {
	if given {
		if o.DrainDelay < 0 || o.DrainDelay >= o.Drain {
			return fmt.Errorf("%v must be at least 0 and shorter than the drain timeout of %v", o.DrainDelay, o.Drain)
		}
		return nil
	}
	o.DrainDelay = min(DefaultDrainDelay, o.Drain/2)
	o.DelayWhileBusy = os.Getenv("KUBERNETES_SERVICE_HOST") == ""
	return nil
}

// SkipDelay makes the current or a future drain refuse new connections immediately. It is meant for
// a balancer that is stopped from a terminal.
func (b *Balancer) SkipDelay() { b.skipDelay() }
