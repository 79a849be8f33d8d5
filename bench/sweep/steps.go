package main

import "slices"

// A step is a command without the word roost, a GET of the admin API, or one of these. The commands call the API's other methods.
const (
	firstStart    = "first start"
	restart       = "restart"
	traffic       = "1,000 requests"
	changedReload = "reload with a new route"
	signUp        = "a new tenant is served"
)

const allSlots = "GET /api/v1/pools/p0/table?rows=true"

// stepsOf returns all steps of a site, in their order.
func stepsOf(s *site) []string {
	return slices.Concat([]string{"check roost.yaml", firstStart, traffic}, showingSteps(), s.steps,
		[]string{"reload --dry-run", "reload", changedReload, "upgrade", "stop", restart})
}

// showingSteps change nothing.
func showingSteps() []string {
	return []string{
		"status", "status -o json", "nodes", "pools", "pools show p0", "table --pool p0", "keys --pool p0", "keys where key1 --pool p0", "members", "events",
		"certs", "services", "config", "version", "web", "top p0 -o json", "top",
		"explain http://h0.example/ -H X-Key:key1",
		"GET /", "GET /ui", "GET /healthz", "GET /readyz", "GET /metrics", "GET /api/v1/openapi.json", "GET /api/v1/announced", "GET /api/v1/config/variables",
		"GET /api/v1/nodes", "GET /api/v1/pools", "GET /api/v1/pools/p0/nodes", "GET /api/v1/pools/p0/nodes/n1", allSlots,
		"GET /api/v1/view?overview=true", "GET /api/v1/view?pool=p0",
	}
}

// changingSteps edit the pool p0.
func changingSteps() []string {
	return []string{
		"nodes drain n1 --pool p0 --dry-run", "nodes drain n1 --pool p0", "nodes undrain n1 --pool p0", "nodes down n1 --pool p0", "nodes undrain n1 --pool p0",
		"nodes weight n1 2 --pool p0", "nodes add new=127.2.0.1:9 --pool p0", "nodes rm new --pool p0", "keys pin key0 n1 --pool p0", "keys unpin key0 --pool p0",
	}
}

func renderingSteps() []string {
	return []string{"render nginx roost.yaml", "render haproxy roost.yaml"}
}

// canRepeat reports whether a step leaves the balancer as it was.
func canRepeat(step string) bool { return slices.Contains(showingSteps(), step) || step == traffic }
