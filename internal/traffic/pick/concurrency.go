package pick

import (
	"roost/internal/core"
	"roost/internal/core/mono"
)

// leastStrain is the pressure from which a node counts as strained. Pressure only halves, and never reaches 0.
const leastStrain = 0.01

// concurrencyFor returns the number of requests below which a node of weight 1 keeps a key, or 0. With concurrency:
// auto, that number is a guess, so the result is 0 while one of the key's homes reports waits or rejects requests.
func concurrencyFor(p *core.PoolView, k core.KeyHash, now mono.Time) int32 {
	if p.Settings.Concurrency == core.AutoConcurrency && hasStrainedHome(p, k, now) {
		return 0
	}
	return p.Settings.Concurrency.Requests()
}

func (s *search) concurrency() int32 { return concurrencyFor(s.pool, s.hash, s.now) }

func hasStrainedHome(p *core.PoolView, k core.KeyHash, now mono.Time) bool {
	w := p.Table.Walk(k)
	for ref, isHome := w.Next(); isHome; ref, isHome = w.Next() {
		live := p.Nodes[ref].Live
		refused := refusalsOf(live)
		hasRefusedLately := refused != 0 && refused.left(now) > 0
		if hasRefusedLately || live.Pressure(now) > leastStrain {
			return true
		}
	}
	return false
}
