package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"roost/internal/core"
)

var seedSourceUpDesc = newDesc("seed_source_up", "0 when a file, SRV name, command or bucket of gossip.join fails, else 1.", "source")

func collectSeeds(ch chan<- prometheus.Metric, seeds []core.SeedStatus) {
	for _, s := range seeds {
		gauge(ch, seedSourceUpDesc, boolValue(s.Answered != nil && s.FailingSince == nil), s.Source)
	}
}
