package serve

import (
	"math/rand/v2"
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/rate"
)

// newLimiter returns the balancer's rate limiter. It lives as long as the process, so its buckets
// survive reloads. The global generator is seeded by the system, and is unpredictable.
func newLimiter() *rate.Limiter { return rate.New([2]uint64{rand.Uint64(), rand.Uint64()}) }

// enableRates allocates the limiter's table if cfg needs it.
func (b *Balancer) enableRates(cfg *core.Config) {
	if slices.ContainsFunc(cfg.Routes, func(r *core.Route) bool { return r.Rates != nil }) {
		b.engine.rates.Enable()
	}
}
