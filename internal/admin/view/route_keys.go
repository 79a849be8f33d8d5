package view

import (
	"fmt"
	"strings"

	"roost/internal/core"
	"roost/internal/format/human"
)

// maxRouteKeys limits the different keys that the screen of a pool lists.
const maxRouteKeys = 4

// keyText describes the key of a route that has a pool, as in "key header:X-User or client_ip".
// inKey holds the variables whose values must not be shown.
func keyText(r *core.Route, inKey core.Variables) string {
	if r.SendToAll {
		return "sent to all nodes"
	}
	var keys []string
	for i := range r.Keys {
		keys = append(keys, inKey.Hide(r.Keys[i].Text))
	}
	if r.OnMissing == core.MissingClientIP {
		keys = append(keys, "client_ip")
	}
	if keys == nil {
		return "no key"
	}
	return "key " + strings.Join(keys, " or ")
}

// routeKeys describes the keys of the routes that lead to the screen's pool. Routes with the same key
// are listed together.
func (s *scene) routeKeys() string {
	var keys []string
	routes := map[string][]string{} // names by key
	seen := map[string]bool{}
	for i := range s.snapshot.Listeners {
		l := &s.snapshot.Listeners[i]
		inKey := l.Settings.Variables.In(".key")
		for _, r := range l.Routes {
			if l.Retired || r.Reply != nil || r.PoolID != s.pool.ID || seen[r.Name] {
				continue
			}
			seen[r.Name] = true
			key := keyText(r, inKey)
			if routes[key] == nil {
				keys = append(keys, key)
			}
			routes[key] = append(routes[key], r.Name)
		}
	}
	var sentences []string
	for _, key := range keys[:min(len(keys), maxRouteKeys)] {
		noun := "Route"
		if len(routes[key]) > 1 {
			noun = "Routes"
		}
		sentences = append(sentences, fmt.Sprintf("%s %s: %s.", noun, human.FirstFew(routes[key]), key))
	}
	if more := len(keys) - maxRouteKeys; more > 0 {
		sentences = append(sentences, "The overview lists "+human.Count(more, "other key")+".")
	}
	return strings.Join(sentences, " ")
}
