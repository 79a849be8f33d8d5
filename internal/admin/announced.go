package admin

import (
	"context"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"

	"roost/internal/core"
)

func (r *router) announcedRoute() {
	add(r, http.MethodGet, "/announced", "announced", "List announced services and rejected announcements", r.options.Status != nil, nil,
		func(context.Context, *noInput) (*answer[[]core.AnnouncedStatus], error) {
			return &answer[[]core.AnnouncedStatus]{append([]core.AnnouncedStatus{}, r.options.Status().Announced...)}, nil
		})
}

var (
	announcedNodesDesc   = newDesc("announced_nodes", "Nodes of an announced service, by state: up, draining or down.", "service", "state")
	announcedLeftOutDesc = newDesc("announced_left_out", "Services, domains and files of agents that were rejected; 'roost services' shows the reasons.")
)

// collectAnnounced sends the metrics of announced services. Names of rejected services are
// untrusted, so they never become labels.
func collectAnnounced(ch chan<- prometheus.Metric, services []core.AnnouncedStatus) {
	leftOut := 0
	for i := range services {
		s := &services[i]
		if leftOut += len(s.LeftOut); len(s.Nodes) == 0 {
			continue
		}
		states := map[string]int{"up": 0, "draining": 0, "down": 0}
		for _, n := range s.Nodes {
			states[n.State]++
		}
		for state, n := range states {
			gauge(ch, announcedNodesDesc, float64(n), string(s.ID), state)
		}
	}
	if len(services) > 0 {
		gauge(ch, announcedLeftOutDesc, float64(leftOut))
	}
}
