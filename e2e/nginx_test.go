package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
)

func startNginx(t testing.TB) *nginx {
	t.Helper()
	return startNginxWith(t, `listen ADDRESS; location / { return 200 "hello\n"; }`)
}

// TestTenCallsOfAnIdleFunctionReachOneServer reproduces IronFunctions' issue 570. With three servers behind its balancer, ten
// calls of one function started three containers, because the balancer treated an idle pool as overloaded.
func TestTenCallsOfAnIdleFunctionReachOneServer(t *testing.T) {
	t.Parallel()
	var servers []*nginx
	var addrs []string
	for range 3 {
		n := startNginx(t)
		servers = append(servers, n)
		addrs = append(addrs, n.addr)
	}
	b := serve(t, "--nodes", strings.Join(addrs, ","))
	client := newClient(t, false)
	call := func(target string) {
		resp, text, err := do(client, http.MethodGet, b.url(target), nil)
		if err != nil {
			t.Error(err)
		} else if resp.StatusCode != http.StatusOK || text != "hello\n" {
			t.Errorf("GET %s = %s %q, want 200 %q", target, resp.Status, text, "hello\n")
		}
	}

	const functions, calls = 40, 10
	for f := range functions { // one call at a time
		for range calls {
			call(fmt.Sprintf("/r/sequential/f%d", f))
		}
	}
	for f := range functions { // three concurrent calls of the same function
		var wg sync.WaitGroup
		left := make(chan struct{}, calls)
		for range calls {
			left <- struct{}{}
		}
		close(left)
		for range 3 {
			wg.Go(func() {
				for range left {
					call(fmt.Sprintf("/r/three/f%d", f))
				}
			})
		}
		wg.Wait()
	}
	var wg sync.WaitGroup
	for f := range functions { // concurrent calls of three different functions
		wg.Go(func() {
			for range calls {
				call(fmt.Sprintf("/r/mixed/f%d", f))
			}
		})
		if f%3 == 2 {
			wg.Wait()
		}
	}
	wg.Wait()
	if t.Failed() {
		return
	}

	total := map[string]int{}
	reached := map[string]int{}
	for i, n := range servers {
		own := n.calls(t)
		if len(own) < 3*functions/3/4 {
			t.Errorf("server %d got %d of %d functions, want at least %d", i+1, len(own), 3*functions, 3*functions/3/4)
		}
		for target, calls := range own {
			total[target] += calls
			reached[target]++
		}
	}
	if len(total) != 3*functions {
		t.Errorf("the servers' logs have %d functions, want %d", len(total), 3*functions)
	}
	for target := range total {
		if total[target] != calls || reached[target] != 1 {
			t.Errorf("%s: %d calls reached %d servers, want %d calls on 1", target, total[target], reached[target], calls)
		}
	}
}
