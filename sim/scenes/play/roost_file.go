package play

import (
	"fmt"
	"strings"

	"roost/sim/scenes/scene"
)

// roostFile returns the file for a scene, as the manual advises for its kind. nodes is a list in YAML.
func roostFile(s *scene.Scene, listen, nodes string) string {
	route := `key: "header:X-Key"`
	pool := []string{"nodes: " + nodes, "relay: off"}
	switch {
	case s.Kind == scene.Cookie:
		route = `key: "cookie:lb", on_missing_key: set_cookie`
	case s.Kind == scene.Session:
		pool = append(pool, "keeps: sessions")
		if s.Balancers == 1 {
			pool = append(pool, "new_keys: by_load")
		}
	case s.Kind == scene.Conversations:
		pool = append(pool, "keeps: conversations")
	case s.Kind == scene.Rooms:
		pool = append(pool, "keeps: rooms")
	case s.Kind == scene.Tenants:
		pool = append(pool, "keeps: rooms", "moves: { when: idle, remember: 23h, grace: 1h }")
	case s.Keys == 0:
		route = "key: none"
	default:
		pool = append(pool, "keeps: cache")
	}
	if s.GRPC {
		pool = append(pool, "protocol: http1") // the nodes of the model have no HTTP/2
	}
	if s.InFlight > 0 {
		pool = append(pool, fmt.Sprintf("limits: { in_flight: %d }", s.InFlight))
	}
	if s.Tries > 0 {
		pool = append(pool, fmt.Sprintf("retry: { tries: %d }", s.Tries))
	}
	if s.HoldFor != "" {
		pool = append(pool, "hold_for: "+s.HoldFor)
	}
	if s.Fallback != "" {
		pool = append(pool, "fallback: "+s.Fallback)
	}
	otherPools := ""
	if s.Fallback == scene.Spare {
		otherPools = `, spare: { nodes: [ "10.0.0.0:80" ], protocol: http1 }`
	}
	health := "probe: tcp"
	if s.NoCheck {
		health = "probe: none"
	}
	if s.HTTPCheck {
		health = "probe: /health"
	}
	if s.SlowStart > 0 {
		health += fmt.Sprintf(", slow_start: %gs", s.SlowStart)
	}
	return fmt.Sprintf("listeners: { web: { address: %q } }\nroutes: [ { %s, pool: app } ]\npools: { app: { %s, health: { %s } }%s }\n",
		listen, route, strings.Join(pool, ", "), health, otherPools)
}
