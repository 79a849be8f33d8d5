package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/testkit/waittest"
)

// holdingNodes keep each request for /hot open until release is called. release also waits for the clients.
type holdingNodes struct {
	addrs   []string
	arrived chan int // the node of each such request
	done    chan struct{}
	clients sync.WaitGroup
	release func()
}

func newHoldingNodes(t *testing.T, n int) *holdingNodes {
	h := &holdingNodes{arrived: make(chan int, 1), done: make(chan struct{})}
	for i := range n {
		h.addrs = append(h.addrs, newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/hot" {
				h.arrived <- i
				<-h.done
			}
			fmt.Fprint(w, i)
		})))
	}
	h.release = sync.OnceFunc(func() { close(h.done); h.clients.Wait() })
	t.Cleanup(h.release)
	return h
}

// hold sends n requests for /hot, each when the one before has reached its node, and counts them by node.
func (h *holdingNodes) hold(t *testing.T, b *balancer, n int) []int {
	client := newClient(t, false)
	counts := make([]int, len(h.addrs))
	failed := make(chan error, n)
	for range n {
		h.clients.Go(func() {
			resp, _, err := do(client, http.MethodPost, b.url("/hot"), nil)
			failed <- fmt.Errorf("POST /hot ended before it was released: response %v, error %v", resp, err)
		})
		select {
		case node := <-h.arrived:
			counts[node]++
		case err := <-failed:
			t.Fatal(err)
		}
	}
	return counts
}

func TestHotKeyUsesBothNodesUnlessSpreadIsOff(t *testing.T) {
	t.Parallel()
	for spread, want := range map[string]struct {
		busiest int
		uses    string
	}{"on": {12, "2 homes, because the key"}, "off": {24, "1 home, because spread is off"}} {
		h := newHoldingNodes(t, 2)
		b := serveConfig(t, 1, fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" } }
pools: { api: { nodes: [ %q, %q ], spread: %s } }
admin: { listen: "off" }
`, h.addrs[0], h.addrs[1], spread))
		if counts := h.hold(t, b, 24); slices.Max(counts) != want.busiest {
			t.Errorf("spread %s: requests by node = %v, want %d on the busiest", spread, counts, want.busiest)
		}
		for _, args := range [][]string{{"keys", "where", "/hot"}, {"explain", b.url("/hot")}} {
			if out := b.must(t, args...); !strings.Contains(out, want.uses) {
				t.Errorf("spread %s: the output of roost %s lacks %q:\n%s", spread, args[0], want.uses, out)
			}
		}
	}
}

func TestBalancersShareTheLoadsOfTheirNodes(t *testing.T) {
	t.Parallel()
	h := newHoldingNodes(t, 4)
	ms := newMembers(t, "sqlite", nodeList(h.addrs...))
	for _, m := range ms {
		m.config = strings.Replace(memberConfig, "head_timeout: 5s", "head_timeout: 5m", 1)
	}
	boot(t, ms...)
	agree(t, ms)

	client := newClient(t, false)
	reached := map[string]bool{}
	for i := range 10 {
		_, node := get(t, client, ms[i%3].url("/idle"))
		reached[node] = true
	}
	if len(reached) != 1 {
		t.Errorf("ten calls of an idle function reached the nodes %v, want one node", reached)
	}

	awaitElsewhere := func(least, most float64) {
		t.Helper()
		waittest.Until(t, func() string {
			var e api.Explanation
			if err := json.Unmarshal([]byte(ms[0].must(t, "explain", ms[0].url("/hot"), "-o", "json")), &e); err != nil {
				t.Fatal(err)
			}
			sum := 0.0
			for _, c := range e.Candidates {
				sum += c.Elsewhere
			}
			if sum < least || sum > most {
				return fmt.Sprintf("other balancers have %v requests in flight, want %v to %v", sum, least, most)
			}
			return ""
		})
	}
	h.hold(t, ms[1].balancer, 20)
	h.hold(t, ms[2].balancer, 20)
	awaitElsewhere(25, 41)
	ms[2].kill()
	awaitElsewhere(1, 21)
	h.release()
	awaitElsewhere(0, 0)
}
