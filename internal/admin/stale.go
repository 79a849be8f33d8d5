package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"roost"
)

var staleDesc = newDesc("tls_file_stale_since_seconds", "Since when a file of a listener cannot be used, so that what it held before is, in seconds since 1970. Without such files there is no series.",
	"listener", "setting", "file")

func collectStale(ch chan<- prometheus.Metric, files []roost.StaleFile) {
	sent := map[[3]string]bool{} // a certificate may be listed twice, but series must be unique
	for _, f := range files {
		if labels := [3]string{f.Listener, f.Setting, f.File}; !sent[labels] {
			gauge(ch, staleDesc, float64(f.Since.Unix()), labels[:]...)
			sent[labels] = true
		}
	}
}
