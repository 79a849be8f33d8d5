package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"roost/internal/core"
)

var staleDesc = newDesc("tls_file_stale_since_seconds", "Time since which a listener's TLS file has been unusable and its previous content is used, in seconds since 1970. Absent if all files are usable.",
	"listener", "setting", "file")

func collectStale(ch chan<- prometheus.Metric, files []core.StaleFile) {
	sent := map[[3]string]bool{} // a certificate may be listed twice, but series must be unique
	for _, f := range files {
		if labels := [3]string{f.Listener, f.Setting, f.File}; !sent[labels] {
			gauge(ch, staleDesc, float64(f.Since.Unix()), labels[:]...)
			sent[labels] = true
		}
	}
}
