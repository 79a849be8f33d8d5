package explain

import (
	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/traffic/pick"
)

// chooseAll lists the nodes that get a request of a route with send_to: all.
func chooseAll(a *api.Explanation, p *core.PoolView) {
	for ref := pick.NextOfAll(p, 0); ref != core.NoNode; ref = pick.NextOfAll(p, ref+1) {
		a.SentTo = append(a.SentTo, p.Nodes[ref].ID)
	}
	if len(a.SentTo) == 0 {
		noteRefusal(a, core.RefusedEmpty)
		return
	}
	a.Why = core.WhyAll.String()
	a.Notes = append(a.Notes, "the nodes get the request one after the other, even if they are draining or unhealthy",
		"the response is 200 if each node responds with 2xx or 404, and otherwise 502 nodes_failed")
}
