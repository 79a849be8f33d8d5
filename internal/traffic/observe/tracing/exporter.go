// Package tracing builds spans for sampled exchanges and sends them to a collector using OTLP over
// HTTP.
//
// Add never blocks or allocates, regardless of the collector's state. Every span is either sent or
// counted as dropped.
//
// A key can be a path, a host or the client's address. Spans therefore contain none of these, only
// the key's hash.
package tracing

import (
	"context"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/mpsc"
)

const (
	// queueSize is the capacity of the queue, in exchanges. A full queue takes under 2 MiB and
	// produces a request of at most a few MiB.
	queueSize = 4096
	// fullBatch is the number of queued exchanges that triggers a send at the next check. Smaller
	// batches are sent after sendEvery.
	fullBatch  = 256
	checkEvery = 50 * time.Millisecond
	sendEvery  = time.Second
	// flushLimit is how long shutdown waits for the collector.
	flushLimit = 2 * time.Second
)

// Options configures an Exporter. All fields are required.
type Options struct {
	Settings func() core.Tracing // called for each batch
	Version  string
	Instance string // identifies this balancer
	Log      *slog.Logger
	// Every calls f at the given interval until ctx is done. It may pause while there are no requests.
	Every func(ctx context.Context, interval time.Duration, f func())
}

// Exporter queues exchanges, and sends their spans while Run is running.
type Exporter struct {
	o       Options
	client  *http.Client
	queue   mpsc.Queue[exchange]
	failing bool

	sent, queueFull, failed atomic.Uint64
}

// Counts holds the numbers of spans since startup.
type Counts struct {
	Sent      uint64
	QueueFull uint64 // dropped because the queue was full
	Failed    uint64 // dropped because the collector did not accept them
}

// New returns a new Exporter.
func New(o Options) *Exporter {
	e := &Exporter{o: o, client: &http.Client{
		Transport: &http.Transport{ForceAttemptHTTP2: true, IdleConnTimeout: time.Minute},
		// Do not follow redirects, because the headers are meant only for this address.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	e.queue.Init(queueSize)
	return e
}

// Add queues a finished exchange. It is called on the request path, and retains neither r nor t.
func (e *Exporter) Add(r *core.Record, t *core.Trace, listener string) {
	c := e.queue.Claim()
	if c == nil {
		e.queueFull.Add(1 + uint64(min(r.Tries, core.MaxTries)))
		return
	}
	c.Value.fill(r, t, listener)
	c.Publish()
}

// Counts returns the span counters. It is safe for concurrent use.
func (e *Exporter) Counts() Counts {
	return Counts{Sent: e.sent.Load(), QueueFull: e.queueFull.Load(), Failed: e.failed.Load()}
}

// Run sends spans until ctx is done, and then flushes the remaining ones.
func (e *Exporter) Run(ctx context.Context) error {
	defer e.client.CloseIdleConnections()
	sending, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(flushLimit, giveUp) })()
	last := time.Now()
	e.o.Every(ctx, checkEvery, func() {
		if now := time.Now(); e.queue.Len() >= fullBatch || now.Sub(last) >= sendEvery {
			e.flush(sending)
			last = now
		}
	})
	e.flush(sending)
	return nil
}

// flush sends the contents of the queue. New exchanges accumulate in the queue meanwhile, so an
// unavailable collector costs no more memory than a full queue.
func (e *Exporter) flush(ctx context.Context) {
	var b batch
	e.queue.Drain(b.add)
	spans := uint64(len(b.spans))
	if spans == 0 {
		return
	}
	settings := e.o.Settings()
	if settings.Endpoint == "" { // a reload has disabled tracing
		e.failed.Add(spans)
		return
	}
	body, err := b.encode(&settings, e.o.Version, e.o.Instance)
	var rejected uint64
	if err == nil {
		rejected, err = e.send(ctx, &settings, body)
	}
	switch {
	case err != nil && !e.failing:
		e.o.Log.Warn("failed to export spans to the collector; dropping them", "error", err)
	case err == nil && e.failing:
		e.o.Log.Info("span export to the collector has recovered")
	}
	e.failing = err != nil
	if e.failing || rejected > spans {
		rejected = spans
	}
	e.failed.Add(rejected)
	e.sent.Add(spans - rejected)
}
