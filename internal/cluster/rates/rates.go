// Package rates connects a balancer's rate limiter to its configuration and status, and exchanges
// the totals of busy buckets with the other balancers. Package rate has the buckets, and decides
// what to send.
package rates

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"roost/internal/cluster/peers"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/rate"
)

// maxReports is the length of the queue of received reports. It holds a full tick of a dozen
// peers. Excess reports are dropped, and the next ones make up for them.
const maxReports = 256

type peerReport struct {
	from core.Incarnation
	rate.Report
}

// NewLimiter returns a balancer's rate limiter. It lives as long as the process, so its buckets
// survive reloads. The global generator is seeded by the system, and is unpredictable.
func NewLimiter() *rate.Limiter { return rate.New([2]uint64{rand.Uint64(), rand.Uint64()}) }

// Options configures Limits.
type Options struct {
	Limiter *rate.Limiter
	Memory  int64 // bytes to which the table of Limiter may grow
	Peers   *peers.Peers
	Log     *slog.Logger
}

// Limits manages a limiter, off the request path.
type Limits struct {
	o       Options
	sender  peers.Sender
	reports chan peerReport // received reports, for share
}

// New registers a topic with o.Peers, which runs the exchange.
func New(o Options) *Limits {
	l := &Limits{o: o, reports: make(chan peerReport, maxReports)}
	l.sender = o.Peers.Register(peers.Topic{Name: rate.Topic, Datagram: l.receive, Run: l.share,
		Members: func(balancers []core.Member, _ bool) { o.Limiter.SetPeers(len(balancers)) }})
	return l
}

// Configure allocates the limiter's table if cfg needs it.
func (l *Limits) Configure(cfg *core.Config) {
	if slices.ContainsFunc(cfg.Routes, func(r *core.Route) bool { return r.Rates != nil }) ||
		slices.ContainsFunc(cfg.Announced, func(r core.AnnounceRule) bool { return r.Rates != nil }) {
		l.o.Limiter.Enable()
	}
}

// Run enlarges the limiter's table on demand, until ctx is done.
func (l *Limits) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-l.o.Limiter.Crowded():
			l.o.Limiter.Grow(l.o.Memory)
		}
	}
}

// Describe adds the state of the limiter's table to s.
func (l *Limits) Describe(s *core.Status) { s.Rates = l.o.Limiter.Status(mono.CurrentOffset()) }

func (l *Limits) receive(from core.Incarnation, body []byte) {
	if !l.o.Limiter.Enabled() {
		return
	}
	r, err := rate.Decode(body)
	if err != nil {
		l.o.Log.Warn("failed to read a rate report", "incarnation", from.String(), "error", err)
		return
	}
	select {
	case l.reports <- peerReport{from, r}:
	default:
	}
}

// share exchanges the totals of busy buckets with the other balancers until ctx is done. Its
// ticker runs only while some bucket is busy.
func (l *Limits) share(ctx context.Context) {
	sharer := rate.NewSharer(l.o.Limiter)
	ticker := time.NewTicker(rate.Interval)
	defer ticker.Stop()
	for ticking := true; ; {
		var busy <-chan struct{}
		if !ticking {
			busy = l.o.Limiter.Busy()
		}
		select {
		case <-ctx.Done():
			return
		case r := <-l.reports:
			sharer.Receive(r.from, r.Report, mono.Now())
		case <-busy:
			l.send(sharer.Tick(mono.Now()))
		case <-ticker.C:
			l.send(sharer.Tick(mono.Now()))
		}
		switch idle := sharer.Idle(); {
		case idle && ticking:
			ticker.Stop()
			ticking = false
		case !idle && !ticking:
			ticker.Reset(rate.Interval)
			ticking = true
		}
	}
}

func (l *Limits) send(reports []rate.Report) {
	for _, r := range reports {
		if err := l.sender.Broadcast(r.Encode()); err != nil {
			l.o.Log.Error("failed to send a rate report", "error", err)
		}
	}
}
