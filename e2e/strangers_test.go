package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"roost/internal/machine/waittest"
)

// TestWrongKeysAndTokensAreRefusedCountedAndLoggedOnce has a balancer with another key knock at a cluster, and callers without the token at
// its API.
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
	waittest.Until(t, func() string { // again and again: that it is logged once can be seen then
		if n := count(); n < 3 {
			return fmt.Sprintf("%d refusals are counted", n)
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
			t.Errorf("the API answers %s to who has no token", resp.Status)
		}
	}
	lines, _, _ := ms[0].stderr.from(0)
	for _, what := range []string{"refused a gossip peer", "admin request refused"} {
		n := 0
		for _, l := range lines {
			if strings.Contains(l, what) {
				n++
			}
		}
		if n != 1 {
			t.Errorf("%d lines say %q, want 1", n, what)
		}
	}
	if _, _, metrics := ms[0].ask(t, "/metrics"); !strings.Contains(metrics, `roost_admin_requests_total{code_class="4xx"} 20`) {
		t.Error("refused calls of the API are not counted")
	}
	if s := ms[2].status(t).Members; len(s.Members) != 1 {
		t.Errorf("the stranger sees %d members", len(s.Members))
	}
}
