package explain

import (
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// maxClientNotes limits the notes on routes for other clients. A listener may have thousands.
const maxClientNotes = 3

// noteClients records the network by which rt matches, and the earlier routes that would take the request
// from another client. rt may be nil.
func (s *report) noteClients(rt *core.Route, r core.Request) {
	client := r.Client
	left := maxClientNotes
	for _, earlier := range s.lv.Routes {
		if earlier == rt || left == 0 {
			break
		}
		if route.MatchesClient(&earlier.Match, client) {
			continue
		}
		other := r
		alone := core.ListenerView{Routes: []*core.Route{earlier}}
		other.Client = earlier.Match.Clients[0].Addr()
		if found, _ := route.MatchHead(&alone, &other, s.found.MustRedirect); found != nil {
			s.note("route %s is skipped, because its match.client does not have %s; try another address with --client", earlier.Name, client)
			left--
		}
	}
	if rt != nil && rt.Match.Clients != nil {
		network := rt.Match.Clients[rt.Match.Clients.Index(client.Unmap().WithZone(""))]
		s.note("the route matches the client %s by the network %s", client, network)
	}
}
