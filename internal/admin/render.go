package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"roost"
)

var (
	renderOKDesc       = newDesc("render_ok", "1 while nothing is wrong with the file for another program, else 0.", "program")
	renderReloadsDesc  = newDesc("render_reloads_total", "Reloads of another program.", "program")
	renderUpdatesDesc  = newDesc("render_updates_total", "Changes of the file for another program that needed no reload.", "program")
	renderFailuresDesc = newDesc("render_failures_total", "Attempts that did not bring the file for another program into force.", "program")
)

func collectRender(ch chan<- prometheus.Metric, all []roost.RenderStatus) {
	for _, r := range all {
		ok := 0.0
		if r.Problem == "" {
			ok = 1
		}
		gauge(ch, renderOKDesc, ok, r.Name)
		counter(ch, renderReloadsDesc, r.Reloads, r.Name)
		counter(ch, renderUpdatesDesc, r.Updates, r.Name)
		counter(ch, renderFailuresDesc, r.Failures, r.Name)
	}
}
