// Package tracing makes spans of sampled exchanges, and posts them to a collector by OTLP over HTTP.
//
// Guarantee: Add neither waits nor allocates, whatever the collector does. Each span is either sent or counted as dropped.
//
// Trap: a key can be a path, a host or the client's address. So spans have none of them, but only the key's hash.
package tracing

import (
	"context"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"roost"
	"roost/internal/traffic/queue"
)

const (
	// queueSize exchanges take under 2 MiB, and make a request of a few MiB at most.
	queueSize = 4096
	// fullBatch exchanges are sent at the next check, and fewer after sendEvery.
	fullBatch  = 256
	checkEvery = 50 * time.Millisecond
	sendEvery  = time.Second
	// flushLimit is how long the end of the process waits for the collector.
	flushLimit = 2 * time.Second
)

// Options are what an Exporter is given. All are needed.
type Options struct {
	Settings func() roost.Tracing // asked for each batch
	Version  string
	Instance string // tells this balancer from others
	Log      *slog.Logger
}

// Exporter queues exchanges, and sends their spans while Run lasts.
type Exporter struct {
	o       Options
	client  *http.Client
	queue   queue.Queue[exchange]
	failing bool

	sent, queueFull, failed atomic.Uint64
}

// Counts are spans since the start.
type Counts struct {
	Sent      uint64
	QueueFull uint64 // dropped
	Failed    uint64 // dropped, because the collector did not take them
}

// New makes an Exporter.
func New(o Options) *Exporter {
	e := &Exporter{o: o, client: &http.Client{
		Transport:     &http.Transport{ForceAttemptHTTP2: true, IdleConnTimeout: time.Minute},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // headers are for this address alone
	}}
	e.queue.Init(queueSize)
	return e
}

// Add takes a finished exchange, on the request path. It keeps neither r nor t.
func (e *Exporter) Add(r *roost.Record, t *roost.Trace, listener string) {
	c := e.queue.Claim()
	if c == nil {
		e.queueFull.Add(1 + uint64(r.Tries))
		return
	}
	c.Value.fill(r, t, listener)
	c.Publish()
}

// Counts may be called at any time.
func (e *Exporter) Counts() Counts {
	return Counts{Sent: e.sent.Load(), QueueFull: e.queueFull.Load(), Failed: e.failed.Load()}
}

// Run sends spans until ctx ends, and then those that are left.
func (e *Exporter) Run(ctx context.Context) error {
	defer e.client.CloseIdleConnections()
	sending, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(flushLimit, giveUp) })()
	check := time.NewTicker(checkEvery)
	defer check.Stop()
	for last := time.Now(); ; {
		select {
		case <-ctx.Done():
			e.flush(sending)
			return nil
		case now := <-check.C:
			if e.queue.Len() >= fullBatch || now.Sub(last) >= sendEvery {
				e.flush(sending)
				last = now
			}
		}
	}
}

// flush sends what is in the queue. Meanwhile the queue fills, so a collector that is away costs no more than that.
func (e *Exporter) flush(ctx context.Context) {
	var b batch
	e.queue.Drain(b.add)
	spans := uint64(len(b.spans))
	if spans == 0 {
		return
	}
	settings := e.o.Settings()
	if settings.Endpoint == "" { // a reload has switched tracing off
		e.failed.Add(spans)
		return
	}
	body, err := b.encode(settings.ServiceName, e.o.Version, e.o.Instance)
	var rejected uint64
	if err == nil {
		rejected, err = e.send(ctx, &settings, body)
	}
	switch {
	case err != nil && !e.failing:
		e.o.Log.Warn("spans are dropped: the collector does not take them", "error", err)
	case err == nil && e.failing:
		e.o.Log.Info("the collector takes spans again")
	}
	if e.failing = err != nil; e.failing || rejected > spans {
		rejected = spans
	}
	e.failed.Add(rejected)
	e.sent.Add(spans - rejected)
}
