package explain

import (
	"fmt"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// AddConfigNotes adds notes about settings that qualify an explanation but are not part of a
// snapshot.
func AddConfigNotes(a *api.Explanation, cfg *core.Config) {
	for i := range cfg.Listeners {
		switch l := &cfg.Listeners[i]; {
		case l.Name != a.Listener:
		case l.Service != "":
			// Replace the note about a 404, which clients of a local service never get.
			a.Notes = []string{fmt.Sprintf("the program of service %s accepts this listener's connections, so no route applies", l.Service)}
		case l.ServedBy != "":
			a.Notes = append(a.Notes, fmt.Sprintf("%s serves this listener and may choose another node; this is the node that Roost would choose", l.ServedBy))
		}
	}
	for i := range cfg.Pools {
		if p := &cfg.Pools[i]; !a.Live && p.ID == a.Pool && len(p.Sources) > 0 {
			a.Notes = append(a.Notes, fmt.Sprintf("nodes from %s are not included; only a running balancer discovers them", p.Sources[0]))
		}
	}
}
