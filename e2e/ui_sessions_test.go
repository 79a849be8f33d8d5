package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"roost/internal/testkit/waittest"
)

func TestWebPageShowsTheSessionsOfADrain(t *testing.T) {
	nodes := echoes(t, 2)
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "cookie:lb", on_missing_key: set_cookie } ]
pools: { web: { nodes: [ "n1=%s" ] } }
`, nodes[0]))
	client := newClient(t, false)
	for range 3 {
		get(t, client, b.url("/"))
	}
	b.must(t, "nodes", "add", "n2="+nodes[1])
	b.must(t, "nodes", "drain", "n1")
	p := startChromium(t).newPage(t).open(b.loginLink(t).URL)
	p.awaitText("#keeps", "keeps: sessions")
	p.awaitText("#headline", "The drain waits for 3 sessions")
	p.awaitText("#nodes", "waits for 3 sessions")
}

// sessionPage is a pool of sessions on the nodes a and b, with a page that shows it.
type sessionPage struct {
	*balancer
	*tab
	client *http.Client
	a      *process
}

func newSessionPage(t *testing.T, c *chromium, remember string) *sessionPage {
	s := &sessionPage{client: newClient(t, false), a: startProcess(t, "a", "127.0.0.1:0")}
	s.balancer = serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "query:user" } ]
pools: { web: { nodes: [ "a=%s", "b=%s" ], keeps: sessions, remember: %s, health: { interval: 200ms, slow_start: 0s } } }
`, s.a.addr, echoes(t, 1)[0], remember))
	s.tab = c.newPage(t).open(s.loginLink(t).URL)
	s.await(showsView)
	return s
}

// visit sends a request of a user, and reports whether a has served it.
func (s *sessionPage) visit(t *testing.T, user string) bool {
	resp, _ := get(t, s.client, s.url("/?user="+user))
	return resp.Header.Get("Node") == "a"
}

// usersOnA starts sessions until n of them are on a.
func (s *sessionPage) usersOnA(t *testing.T, n int) (users []string) {
	for i := 0; len(users) < n; i++ {
		if user := fmt.Sprint("user-", i); s.visit(t, user) {
			users = append(users, user)
		}
	}
	return users
}

func TestWebPageTellsTheTruthAboutSessions(t *testing.T) {
	c := startChromium(t)
	t.Run("a drain counts the sessions in use, and ends", func(t *testing.T) { checkDrainOfSessions(t, c) })
	t.Run("a session fails over, and is pinned back", func(t *testing.T) { checkFailedOverSession(t, c) })
}

func checkDrainOfSessions(t *testing.T, c *chromium) {
	s := newSessionPage(t, c, "4s")
	live := s.usersOnA(t, 20)[:3]
	traffic := startLoad(t, 15, func(_ context.Context, c *call) {
		do(s.client, http.MethodGet, s.url("/?user="+live[c.n%len(live)]), nil)
	})
	waittest.For(t, "the other sessions are idle", func() bool {
		return strings.Contains(s.must(t, "nodes", "drain", "a", "--dry-run"), " 3 sessions (100")
	})
	s.press("ArrowRight", "d")
	s.awaitQuestion(`a gets no new sessions\. 3 sessions`)
	s.press("y")
	s.awaitText("#headline", "The drain waits for 3 sessions")
	s.eval(`location.hash = "overview"`, nil)
	s.awaitText("#headline", `1 node is draining\.`)
	s.awaitText("#poolItems", "1 draining")

	traffic.finish(t)
	s.must(t, "nodes", "drain", "a", "--wait")
	for command, want := range map[string]string{"status": "but 1 node is drained.", "nodes": "healthy, drained", "top": "a is drained."} {
		if out := s.must(t, command); !strings.Contains(out, want) {
			t.Errorf("after --wait has returned, roost %s lacks %q:\n%s", command, want, out)
		}
	}
	s.awaitText("#headline", `1 node is drained\.`)
	s.click("#poolItems a")
	s.awaitText("#headline", `^a is drained\.`)
	s.awaitText("#nodes", `a\s+drained\s`)
}

func checkFailedOverSession(t *testing.T, c *chromium) {
	s := newSessionPage(t, c, "30m")
	user := s.usersOnA(t, 1)[0]
	s.awaitText("#unit", `^[1-9]`) // the view knows the key's node
	s.a.kill()
	waittest.For(t, "the session has moved", func() bool {
		resp, _, err := do(s.client, http.MethodGet, s.url("/?user="+user), nil)
		return err == nil && resp.StatusCode == http.StatusOK
	})
	s.awaitText("#events", "a failed: 1 key moved")
	startProcess(t, "a", s.a.addr)
	s.awaitText("#headline", `^a is healthy again, after a failure`)

	s.find(user)
	s.awaitText("dialog", `Home\s+b[^]*Placed\s+where it is remembered\s+Memory\s+the session was last seen .* on b`)
	s.press("p")
	s.paste("a")
	s.press("Enter")
	s.awaitQuestion("moves from b to a")
	s.press("y")
	s.await(dialogClosed)
	if !s.visit(t, user) {
		t.Fatal("the pinned session is not served by a")
	}
	// The view samples a key at a node only every few seconds, and a has served this one just before its failure.
	visits := startLoad(t, 10, func(context.Context, *call) { do(s.client, http.MethodGet, s.url("/?user="+user), nil) })
	s.awaitText("#headline", "^A pin was set")
	visits.finish(t)
}
