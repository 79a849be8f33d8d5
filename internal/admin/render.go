package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"roost/internal/core"
)

var (
	renderOKDesc       = newDesc("render_ok", "1 while the file generated for another program has no problem, else 0.", "program")
	renderReloadsDesc  = newDesc("render_reloads_total", "Reloads of the program that uses a generated file.", "program")
	renderUpdatesDesc  = newDesc("render_updates_total", "Updates of the generated file that needed no reload of the program.", "program")
	renderFailuresDesc = newDesc("render_failures_total", "Failed attempts to apply the file generated for another program.", "program")
)

func collectRender(ch chan<- prometheus.Metric, all []core.RenderStatus) {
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
