package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"roost/internal/core"
)

var (
	rateUncountedDesc = newDesc("rate_uncounted_total", "Checks of a rate limit that passed because the table of buckets had no room. Absent until a route has a rate.")
	rateUnsharedDesc  = newDesc("rate_unshared_total", "Updates of a rate limit's bucket that were not exchanged with other balancers because too many buckets were busy.")
)

func collectRates(ch chan<- prometheus.Metric, s *core.RateStatus) {
	if s != nil {
		counter(ch, rateUncountedDesc, s.Uncounted)
		counter(ch, rateUnsharedDesc, s.Unshared)
	}
}
