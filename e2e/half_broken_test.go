package e2e

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"
)

const (
	healthyCallTime = 100 * time.Millisecond
	slowCallTime    = 10 * healthyCallTime
	// halfBrokenTimeout is the response timeout of all balancers. HAProxy's passive checks need it to detect a hung node.
	halfBrokenTimeout = "1500ms"
	// popularFunction gets a tenth of the calls, and 200 others share the rest.
	popularFunction = "/popular"
)

// A partialFault returns the duration and status of a call. It does not affect health checks.
type partialFault func(node int, path string) (time.Duration, int)

// BenchmarkHalfBroken reports the percentage of POSTs that fail or are slow in the first minute of a fault. Calls
// of the popular function are not counted. Each balancer has its own four nodes, and all get the same calls at once.
func BenchmarkHalfBroken(b *testing.B) {
	run := func(name string, took time.Duration, status int, affects func(node int, path string) bool) {
		b.Run(name, func(b *testing.B) {
			compareDuringFault(b, func(node int, path string) (time.Duration, int) {
				if affects(node, path) {
					return took, status
				}
				return healthyCallTime, http.StatusOK
			})
		})
	}
	firstNode := func(node int, _ string) bool { return node == 0 }
	run("slow-node", slowCallTime, http.StatusOK, firstNode)
	run("hung-node", patience, http.StatusOK, firstNode)
	run("flaky-node", 0, http.StatusInternalServerError, func(node int, _ string) bool { return node == 0 && rand.IntN(2) == 0 })
	run("failing-function", 0, http.StatusInternalServerError, func(_ int, path string) bool { return path == popularFunction })
}

func compareDuringFault(b *testing.B, fault partialFault) {
	const (
		rate    = 40
		healthy = 20 * rate // calls before the fault
		total   = healthy + 60*rate
	)
	fronts := halfBrokenFronts(b, fault)
	random := rand.New(rand.NewPCG(1, 0))
	paths := make([]string, total)
	for i := range paths {
		paths[i] = fmt.Sprint("/f", random.IntN(200))
		if random.IntN(10) == 0 {
			paths[i] = popularFunction
		}
	}
	const control = "no-fault" // a healthy node without a balancer, which shows stalls of the machine
	fronts[control] = halfBrokenNodes(b, func(int, string) (time.Duration, int) { return healthyCallTime, http.StatusOK })[0]
	client := newClient(b, false)
	loads := map[string]*load{}
	for name, addr := range fronts {
		loads[name] = startLoad(b, rate, func(ctx context.Context, c *call) {
			if c.n < healthy {
				exchange(ctx, client, "http://"+addr+paths[c.n], []byte("healthy"), c)
			} else if c.n < total {
				exchange(ctx, client, "http://"+addr+paths[c.n], []byte("faulty"), c)
			}
		})
	}
	loads["roost"].begun(b, total)
	for name, l := range loads {
		l.begun(b, rate/4) // the loads began a moment apart
		var counted, harmed float64
		for _, c := range l.finish(b) {
			if c.n < healthy && c.failed() {
				b.Fatalf("%s: a request failed before the fault: %v", name, c)
			}
			if c.n >= healthy && c.n < total && paths[c.n] != popularFunction {
				counted++
				if c.failed() || c.end.Sub(c.begin) >= slowCallTime {
					harmed++
				}
			}
		}
		if name == control && harmed > 0 {
			b.Errorf("%.0f calls were slow without a fault; the machine is too busy for this benchmark", harmed)
		}
		b.ReportMetric(100*harmed/counted, name+"-%")
	}
	b.ReportMetric(0, "ns/op")
}

// halfBrokenFronts starts the balancers, and returns their addresses by name. With an error limit, HAProxy
// removes a node for a minute after that many consecutive errors.
func halfBrokenFronts(t testing.TB, fault partialFault) map[string]string {
	fronts := map[string]string{"roost": serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
pools: { app: { nodes: [ %s ], health: { probe: /health }, limits: { head_timeout: %s } } }
`, strings.ReplaceAll(nodeList(halfBrokenNodes(t, fault)...), ",", ", "), halfBrokenTimeout)).addr}
	for _, factor := range []int{110, 200} {
		rules := consistentHash("uri", factor) + "option httpchk GET /health\ntimeout server " + halfBrokenTimeout
		fronts[fmt.Sprint("haproxy-", factor)] = serveHAProxy(t, rules, halfBrokenNodes(t, fault))
		fronts[fmt.Sprintf("haproxy-%d-limit-3-rise-2", factor)] = serveHAProxy(t, rules+"\ndefault-server observe layer7 error-limit 3 on-error mark-down inter 2s", halfBrokenNodes(t, fault))
		for _, limit := range []int{1, 3, 10} {
			passive := fmt.Sprintf("\ndefault-server observe layer7 error-limit %d on-error mark-down inter 2s rise 30", limit)
			fronts[fmt.Sprintf("haproxy-%d-limit-%d", factor, limit)] = serveHAProxy(t, rules+passive, halfBrokenNodes(t, fault))
		}
	}
	return fronts
}

// halfBrokenNodes starts four nodes that echo the body. The fault applies if the body is "faulty".
func halfBrokenNodes(t testing.TB, fault partialFault) (addrs []string) {
	for node := range 4 {
		addrs = append(addrs, newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			took := healthyCallTime
			status := http.StatusOK
			if string(body) == "faulty" {
				took, status = fault(node, r.URL.Path)
			}
			select {
			case <-time.After(took):
				w.WriteHeader(status)
				w.Write(body)
			case <-r.Context().Done():
			}
		})))
	}
	return addrs
}
