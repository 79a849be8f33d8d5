package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// TestFollowingTheAdviceOnAFailingNodeDoesNoHarm lets one node fail every third request, and runs the command that status
// recommends, if it recommends one.
func TestFollowingTheAdviceOnAFailingNodeDoesNoHarm(t *testing.T) {
	t.Parallel()
	var kinds sync.WaitGroup // they mostly wait
	for _, keeps := range []string{"cache", "sessions", "conversations", "rooms", "data, shards: [ a, b ]"} {
		name, _, _ := strings.Cut(keeps, ",")
		kinds.Go(func() { t.Run(name, func(t *testing.T) { followAdvice(t, keeps) }) })
	}
	kinds.Wait()
}

func followAdvice(t *testing.T, keeps string) {
	const keys = 60
	var requests atomic.Int64
	failing := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1)%3 == 0 {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "query:k" } ]
pools: { p: { nodes: [ "a=%s", "b=%s" ], keeps: %s } }
`, echoes(t, 1)[0], failing, keeps))
	client := newClient(t, false)
	failures := func() (n int) {
		for i := range 5 * keys {
			if resp, _, err := do(client, http.MethodPost, b.url(fmt.Sprint("/?k=", i%keys)), nil); err != nil || resp.StatusCode != http.StatusOK {
				n++
			}
		}
		return n
	}
	before := failures()
	var problem core.Problem
	waittest.For(t, "status names the failing node", func() bool {
		failures()
		found := b.status(t).Problems
		i := slices.IndexFunc(found, func(p core.Problem) bool { return p.Code == "requests_failing" && strings.HasSuffix(p.Text, " at b.") })
		if i < 0 && (keeps == "cache" || keeps == "conversations") { // the node may lose its keys so soon that too few requests fail
			i = slices.IndexFunc(found, func(p core.Problem) bool { return p.Code == "node_suspect" && p.Subject.Node == "b" })
		}
		if i >= 0 {
			problem = found[i]
		}
		return i >= 0
	})
	advice := problem.Fix
	command := regexp.MustCompile(`'roost ([^']*)'`).FindStringSubmatch(advice)
	if strings.HasPrefix(keeps, "data") {
		if _, errs, code := b.roost(t, "nodes", "drain", "b"); command != nil || code == 0 || !strings.Contains(errs, "--force") {
			t.Errorf("the advice is %q, and a drain exits with %d: %s; want no command, and a refusal that names --force", advice, code, errs)
		}
	} else if command != nil {
		b.must(t, strings.Fields(command[1])...)
	} else if problem.Code == "requests_failing" {
		t.Fatalf("the advice is %q, want a command", advice)
	}
	if after := failures(); after > before+1 { // the third request may fall on either side
		t.Errorf("%d requests failed before following %q, and %d afterwards", before, advice, after)
	}
}
