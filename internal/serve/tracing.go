package serve

import (
	"cmp"
	"os"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/traffic/observe/tracing"
)

// startTracing creates the span exporter when a configuration first enables tracing. The exporter
// then runs for the life of the process. It must exist before a snapshot samples requests.
func (b *Balancer) startTracing(cfg *core.Config) {
	if cfg.Tracing.Endpoint == "" || b.spans.Load() != nil {
		return
	}
	host, _ := os.Hostname() // on error, spans have no instance name
	e := tracing.New(tracing.Options{Settings: func() core.Tracing { return b.config().Tracing }, Version: b.o.Version,
		Instance: cmp.Or(string(b.startConfig.Gossip.Member), host), Log: b.log, Every: b.activity.Every})
	b.spans.Store(e)
	b.support.start("tracing", e.Run)
}

// logTracingHint explains why nothing is exported although the environment names a collector.
func (b *Balancer) logTracingHint() {
	if name := config.UnusedTracingVariable(os.Getenv); name != "" && b.config().Tracing.Endpoint == "" {
		b.log.Info("tracing is off although the environment names a collector; turn it on with 'tracing: on' or --tracing on", "variable", name)
	}
}

// trace handles a sampled exchange. It runs on the request path.
func (b *Balancer) trace(r *core.Record, t *core.Trace) {
	b.spans.Load().Add(r, t, b.snapshot.Load().Listener(r.Listener).Name)
}

func (b *Balancer) spanCounts() (sent, queueFull, failed uint64) {
	if e := b.spans.Load(); e != nil {
		c := e.Counts()
		return c.Sent, c.QueueFull, c.Failed
	}
	return 0, 0, 0
}
