package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"roost/internal/testkit/waittest"
)

// TestWrongKeysAndTokensAreRefusedCountedAndLoggedOnce has a balancer with the wrong gossip key try to join a cluster, and calls the
// API without a token.
func TestWrongKeysAndTokensAreRefusedCountedAndLoggedOnce(t *testing.T) {
	t.Parallel()
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 3)...))
	ms[2].key = gossipKey(t)
	boot(t, ms...)
	agree(t, ms[:2])

	refused := regexp.MustCompile(`(?m)^roost_gossip_refused_total\{reason="key"\} (\d+)$`)
	count := func() int {
		_, _, metrics := ms[0].ask(t, "/metrics")
		n := 0
		if m := refused.FindStringSubmatch(metrics); m != nil {
			n, _ = strconv.Atoi(m[1])
		}
		return n
	}
	waittest.Until(t, func() string { // only repeated refusals can show that just the first is logged
		if n := count(); n < 3 {
			return fmt.Sprintf("roost_gossip_refused_total = %d, want at least 3", n)
		}
		return ""
	})
	for range 20 {
		resp, err := http.Get("http://" + ms[0].admin + "/api/v1/status")
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusUnauthorized {
			t.Errorf("GET /api/v1/status without a token = %s, want 401", resp.Status)
		}
	}
	for _, message := range []string{"refused a gossip peer", "admin request refused"} {
		ms[0].stderr.await(t, 1, message, func(line string) bool { return strings.Contains(line, message) })
		lines, _, _ := ms[0].stderr.from(0)
		n := 0
		for _, l := range lines {
			if strings.Contains(l, message) {
				n++
			}
		}
		if n != 1 {
			t.Errorf("%d log lines contain %q, want 1", n, message)
		}
	}
	waittest.For(t, "the metrics count 20 API requests with a 4xx status", func() bool {
		_, _, metrics := ms[0].ask(t, "/metrics")
		return strings.Contains(metrics, `roost_admin_requests_total{code_class="4xx"} 20`)
	})
	if s := ms[2].status(t).Members; len(s.Members) != 1 {
		t.Errorf("the balancer with the wrong key lists %d members, want only itself", len(s.Members))
	}
}
