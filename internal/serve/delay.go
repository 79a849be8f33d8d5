package serve

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"
)

// A balancer that was asked to end is still sent clients: Kubernetes takes a pod out of its Service at the moment in which it sends
// SIGTERM, and other machines learn of it seconds later; load balancers ask /readyz only once in a while. So everything is served for
// some time more.

const (
	// announceFor is the last part of that time, in which answers say that their connection closes: clients move to new ones, which by
	// then lead elsewhere, before the sockets close.
	announceFor = 2 * time.Second
	// quietAfter is how long no client must have come before the delay may end early.
	quietAfter = 2 * time.Second
	// quietCheckEvery is how often that is checked.
	quietCheckEvery = 50 * time.Millisecond
)

// visits remember roughly when a client's exchange last ended.
type visits struct{ last atomic.Int64 } // Unix nanoseconds

// note is called on the request path by all loops. It writes ten times a second at most, so that they do not fight for the line.
func (v *visits) note(now int64) {
	if now-v.last.Load() > int64(100*time.Millisecond) {
		v.last.Store(now)
	}
}

// arrivals says whether clients may still come: some did a moment ago.
type arrivals struct {
	clients int64     // connections that were open when it was looked last
	last    time.Time // when the last client came, as far as that was seen
}

// expected is to be called often, with the time when an exchange last ended, and the number of open connections.
func (a *arrivals) expected(now, ended time.Time, clients int64) bool {
	if clients > a.clients {
		a.last = now
	}
	a.clients = clients
	if ended.After(a.last) {
		a.last = ended
	}
	return now.Sub(a.last) < quietAfter
}

// delayDrain serves everything as before until the delay of the drain, which began then, is over: the time that was set, or, with
// DelayWhileBusy, less when no client comes any more. SkipDelay and the end of ctx end it at once.
func (b *Balancer) delayDrain(ctx context.Context, began time.Time) {
	delay := b.o.DrainDelay - time.Since(began)
	if delay <= 0 {
		return
	}
	over, announce := time.NewTimer(delay), time.NewTimer(delay-min(announceFor, delay/2))
	defer over.Stop()
	defer announce.Stop()
	check := time.NewTicker(quietCheckEvery)
	defer check.Stop()
	clients := arrivals{clients: b.open()}
	for {
		if b.o.DelayWhileBusy && !clients.expected(time.Now(), time.Unix(0, b.visits.last.Load()), b.open()) {
			return
		}
		select {
		case <-check.C:
		case <-announce.C:
			b.announceClose()
		case <-over.C:
			return
		case <-b.undelayed.Done():
			return
		case <-ctx.Done():
			return
		}
	}
}

// announceClose has answers tell clients that their connection closes (in HTTP/2 by GOAWAY), while new ones are still accepted. For that,
// control has all listeners leave the configuration, and the engine, which accepts from them, is told nothing.
func (b *Balancer) announceClose() {
	if err := b.withdrawListeners(); err != nil {
		b.log.Warn("clients are not told that their connections will close", "error", err)
	}
}

// ResolveDrainDelay validates DrainDelay if the operator gave it, and otherwise sets the default. A given delay always applies in full.
// So does the default in Kubernetes, which routes clients to a terminating pod for some seconds. Elsewhere the default delay ends as
// soon as clients stop arriving.
func (o *Options) ResolveDrainDelay(given bool) error {
	if given {
		if o.DrainDelay < 0 || o.DrainDelay >= o.Drain {
			return fmt.Errorf("%v must leave some of the %v that a drain may take", o.DrainDelay, o.Drain)
		}
		return nil
	}
	o.DrainDelay = min(DefaultDrainDelay, o.Drain/2)
	o.DelayWhileBusy = os.Getenv("KUBERNETES_SERVICE_HOST") == ""
	return nil
}

// SkipDelay makes a drain, now or later, refuse new connections at once. It is for a balancer that is ended at a terminal.
func (b *Balancer) SkipDelay() { b.skipDelay() }
