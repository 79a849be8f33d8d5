package engine

import (
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/proxy"
	"roost/internal/traffic/route/lookup"
)

// A key that must be looked up in an HTTP service is resolved before the first attempt.
// The wait needs no timer, because every lookup has its own deadline.

// lookups holds the lookup client that all loops share. The client is created on first use.
type lookups struct {
	once   sync.Once
	client atomic.Pointer[lookup.Client]
}

func (e *Engine) lookupClient() *lookup.Client {
	shared := &e.lookups
	shared.once.Do(func() {
		client := lookup.New(e.ctx, e.opts.Log, func() time.Duration { return e.opts.Clock.Now().Sub(e.started) })
		shared.client.Store(client)
		e.background.Go(client.Wait)
	})
	return shared.client.Load()
}

// FailingLookups returns the look_up services whose latest requests have failed.
func (e *Engine) FailingLookups() (all []core.SourceStatus) {
	if client := e.lookups.client.Load(); client != nil {
		for _, f := range client.Failures() {
			all = append(all, core.SourceStatus{Source: f.Host, SilentSince: new(mono.CurrentOffset().UTC(e.started.Add(f.Since)).Local()), Problem: f.Err.Error()})
		}
	}
	return all
}

func (l *loop) lookUpTCP(t *tunnel) {
	tcp := t.session
	if a, ok := l.engine.lookupClient().Cached(tcp.Lookup, unsafeString(tcp.Key.Bytes)); ok {
		l.tcpLookedUp(t, a)
		return
	}
	token := t.client.token()
	l.arm(t.client, 0)
	l.engine.lookupClient().Lookup(tcp.Lookup, unsafeString(tcp.Key.Bytes), func(a lookup.Answer) {
		l.post(func(l *loop) {
			if c := l.slab.find(token); c != nil && !l.engine.ended.Load() {
				defer l.recoverPanic(c)
				tcp.Refresh(l.engine.opts.Snapshot.Load())
				l.tcpLookedUp(t, a)
			}
		})
	})
}

func (l *loop) tcpLookedUp(t *tunnel, a lookup.Answer) {
	if reply, ok := t.session.LookedUp(a.Group, a.Err); ok {
		l.connectTCP(t)
	} else {
		l.rejectTCP(t.client, t.session, reply)
	}
}

func (l *loop) lookUpExchange(ex *exchange, input []byte) {
	if a, ok := l.engine.lookupClient().Cached(ex.Lookup, unsafeString(ex.Key.Bytes)); ok {
		l.supply(ex, proxy.NeedGroup, proxy.Result{Value: a.Group, Err: a.Err}, input)
		return
	}
	l.arm(ex.client, 0)
	resume := l.suspend(ex, phaseKeyLookup, input)
	l.engine.lookupClient().Lookup(ex.Lookup, unsafeString(ex.Key.Bytes), func(a lookup.Answer) {
		resume(func(input []byte) { l.supply(ex, proxy.NeedGroup, proxy.Result{Value: a.Group, Err: a.Err}, input) })
	})
}
