package play

import (
	"roost/internal/admin"
	"roost/internal/admin/problems"
	"roost/internal/core"
)

// statusWindow is the number of seconds for which package view counts the failures of a pool.
const statusWindow = 10

// status finds a balancer's problems, as package view does in real time. It leaves out those of single keys.
type status struct {
	metrics  *admin.Metrics
	readings []core.Outcomes // one for each second
}

func (r *roost) watchStatus() {
	r.status = &status{metrics: admin.NewMetrics(admin.Sources{})}
	r.status.metrics.Configure(r.snapshot.Load().Listeners)
	r.every(0, 1, func() { r.status.readings = append(r.status.readings, r.status.metrics.Outcomes("app")) })
}

// alarms returns the codes of the warnings and errors that the balancers list for pools.
func (c *roostCluster) alarms() (codes []string) {
	for _, r := range c.members {
		readings := r.status.readings
		from := readings[max(len(readings)-1-statusWindow, 0)]
		to := readings[len(readings)-1]
		recent := problems.Pool{Requests: float64(to.Served + to.Refused - from.Served - from.Refused), Failed: float64(to.Failed - from.Failed)}
		found := problems.Find(new(r.control.Status()), &problems.Traffic{Pools: map[core.PoolID]problems.Pool{"app": recent}}, c.time())
		alarms, _ := problems.Split(found)
		for _, p := range alarms {
			if p.Subject.Kind == "pool" {
				codes = append(codes, p.Code)
			}
		}
	}
	return codes
}
