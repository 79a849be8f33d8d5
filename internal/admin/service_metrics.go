package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"roost"
)

var (
	serviceStateDesc       = newDesc("service_state", "1 for what the service does now: stopped, starting, running, frozen, draining, ending or paused.", "service", "state")
	serviceProblemDesc     = newDesc("service_problem", "1 when something is wrong with the service; 'roost services' says what.", "service")
	serviceRefusingDesc    = newDesc("service_refusing", "1 while the service's clients are answered 503, because its program cannot start.", "service")
	serviceStartsDesc      = newDesc("service_starts_total", "Starts of the service's program.", "service")
	serviceWakesDesc       = newDesc("service_wakes_total", "Starts and thaws of the service's program.", "service")
	serviceWakeSecondsDesc = newDesc("service_last_wake_seconds", "How long the last start or thaw took.", "service")
	serviceConnectionsDesc = newDesc("service_connections", "Connections that the service's program had accepted when they were last counted.", "service")
	serviceInstancesDesc   = newDesc("service_instances", "Instances of the service that run or are frozen.", "service")
)

func collectServices(ch chan<- prometheus.Metric, services []roost.ServiceStatus) {
	for i := range services {
		s := &services[i]
		id := string(s.ID)
		gauge(ch, serviceStateDesc, 1, id, s.State)
		gauge(ch, serviceProblemDesc, boolValue(s.Problem != ""), id)
		gauge(ch, serviceRefusingDesc, boolValue(s.Refusing), id)
		counter(ch, serviceStartsDesc, uint64(s.Starts), id)
		counter(ch, serviceWakesDesc, uint64(s.Wakes), id)
		gauge(ch, serviceWakeSecondsDesc, s.WakeSeconds, id)
		gauge(ch, serviceConnectionsDesc, float64(s.Connections), id)
		gauge(ch, serviceInstancesDesc, float64(s.Instances), id)
	}
}
