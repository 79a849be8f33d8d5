package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"roost/internal/testkit/waittest"
)

// addLines appends text to the member's tenants file.
func (m *member) addLines(t testing.TB, text string) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(m.state, "tenants.csv"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = f.WriteString(text)
		f.Close()
	}
	if err != nil {
		t.Error(err)
	}
}

// tenantStore responds with its name. Paths that end in "socket", "feed" and "events" never end.
func tenantStore(t testing.TB, name string) string {
	return newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch filepath.Base(r.URL.Path) {
		case "socket":
			if c, err := websocket.Accept(w, r, nil); err == nil {
				defer c.CloseNow()
				c.Read(r.Context())
			}
		case "events":
			w.Header().Set("Content-Type", "text/event-stream")
			fallthrough
		case "feed":
			fmt.Fprintf(w, "data: %s\n\n", name)
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		default:
			io.WriteString(w, name)
		}
	}))
}

// newListedCluster returns members whose pool has the nodes a and b, and a tenants file with the given text.
func newListedCluster(t testing.TB, count int, text string) []*member {
	ms := newMembers(t, "sqlite", "a="+tenantStore(t, "a")+",b="+tenantStore(t, "b"))[:count]
	for _, m := range ms {
		m.config = strings.Replace(memberConfig, "health: { probe: /healthz }", "keeps: data\n    tenants: tenants.csv", 1)
		m.more = `routes: [ { key: "path[0]" } ]`
		m.addLines(t, text)
		if count == 1 {
			m.gossip = ""
		}
	}
	boot(t, ms...)
	if count > 1 {
		agree(t, ms)
	}
	return ms
}

// awaitTenant waits until the response for a tenant contains want.
func (m *member) awaitTenant(t testing.TB, tenant, want string) {
	t.Helper()
	client := newClient(t, false)
	waittest.Until(t, func() string {
		resp, body, err := do(client, http.MethodGet, m.url("/"+tenant+"/x"), nil)
		if err == nil && (body == want || (resp.StatusCode == http.StatusServiceUnavailable && len(want) > 1 && strings.Contains(body, want))) {
			return ""
		}
		return fmt.Sprintf("%s responds to %s with %q, %v; want %q", m.name, tenant, body, err, want)
	})
}

func (m *member) wantFailure(t *testing.T, want string, args ...string) {
	t.Helper()
	if _, stderr, code := m.roost(t, args...); code != 1 || !strings.Contains(stderr, want) {
		t.Errorf("roost %s exits with %d: %s\nwant 1, and %q", strings.Join(args, " "), code, stderr, want)
	}
}

func TestHoldEndsEveryKindOfConnectionAndKeepsRequests(t *testing.T) {
	t.Parallel()
	m := newListedCluster(t, 1, "acme,a\nglobex,a\n")[0]
	socket, _, err := websocket.Dial(t.Context(), m.url("/acme/socket"), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer socket.CloseNow()
	ended := make(chan string, 10)
	go func() {
		_, _, err := socket.Read(t.Context())
		ended <- fmt.Sprint("socket: close frame ", websocket.CloseStatus(err) > 0)
	}()
	for _, stream := range []struct {
		path  string
		http2 bool
	}{{"/acme/feed", false}, {"/acme/feed", true}, {"/acme/events", false}, {"/globex/events", false}} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		req, _ := http.NewRequestWithContext(ctx, http.MethodGet, m.url(stream.path), nil)
		resp, err := newClient(t, stream.http2).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			defer resp.Body.Close()
			_, err := io.Copy(io.Discard, bufio.NewReader(resp.Body))
			ended <- fmt.Sprint(stream.path, ": complete ", err == nil)
		}()
	}
	m.upgrade(t) // all of them stay with the previous process

	m.wantFailure(t, "this balancer does not hold it", "keys", "wait-held", "acme", "--for", "0s")
	m.addLines(t, "acme,held\n")
	m.must(t, "keys", "wait-held", "acme")
	got := map[string]int{}
	for range 4 {
		got[waittest.Receive(t, "the end of a connection", ended, func(string) bool { return true })]++
	}
	if want := "map[/acme/events: complete true:1 /acme/feed: complete false:2 socket: close frame true:1]"; fmt.Sprint(got) != want {
		t.Errorf("the connections ended as %v, want %s", got, want)
	}
	if out := m.must(t, "keys", "where", "acme"); !strings.Contains(out, "held") {
		t.Errorf("keys where prints:\n%s\nwant the hold", out)
	}

	for _, http2 := range []bool{false, true} {
		client := newClient(t, http2)
		go func() {
			_, body, err := do(client, http.MethodPut, m.url("/acme/x"), []byte("a write"))
			ended <- fmt.Sprint(body, err)
		}()
	}
	m.awaitTenant(t, "globex", "a")
	m.addLines(t, "acme,b\n")
	for range 2 {
		if got := waittest.Receive(t, "a held request", ended, func(string) bool { return true }); got != "b<nil>" {
			t.Errorf("during the hold, a client got %q; want only the response of b", got)
		}
	}
}

func TestSignUpsOutlastMistakes(t *testing.T) {
	t.Parallel()
	m := newListedCluster(t, 1, "acme,a\n")[0]
	m.awaitTenant(t, "globex", "tenant_unknown")
	routes := m.more
	m.more = "routes: [ {"
	m.write(t)
	m.addLines(t, "a broken, broken, line\nacme,b\nglobex,b\n")
	m.awaitTenant(t, "globex", "b")
	m.awaitTenant(t, "acme", "a")
	m.more = routes
	m.write(t)

	files(m.state).write(t, "tenants.csv", []byte("tenant;node\r\nacme;a\r\nglobex;b\r\ninitech;b\r\n")) // a spreadsheet has saved it
	m.awaitTenant(t, "initech", "b")

	files(m.state).write(t, "tenants.csv", []byte("acme,b\nglobex,b\n"))
	m.wantFailure(t, `"acme" from a to b, "initech" on b is no longer listed`, "reload")
	m.wantFailure(t, "no longer begin with the 3 valid lines", "upgrade")
	m.awaitTenant(t, "acme", "a")
	m.kill()
	boot(t, m)
	m.awaitTenant(t, "globex", "tenants_unreadable")
	m.must(t, "reload", "--remap")
	m.awaitTenant(t, "acme", "b")

	m.config = strings.Replace(m.config, "tenants: tenants.csv", "tenants: mistyped.csv", 1)
	m.write(t)
	m.wantFailure(t, "cannot be read", "reload", "--remap")
	m.awaitTenant(t, "acme", "b")
}

func TestBalancerThatMissedAMoveWaitsForItsFile(t *testing.T) {
	t.Parallel()
	ms := newListedCluster(t, 3, "acme,a\nglobex,a\n")
	late := ms[2]
	late.config = strings.Replace(late.config, "keeps: data", "keeps: data\n    move_wait: 0s", 1)
	late.term(t)
	for _, m := range ms[:2] {
		m.addLines(t, "acme,held\n")
	}
	ms[0].wantFailure(t, "lb3 does not respond", "keys", "wait-held", "acme", "--for", "0s")
	waittest.Until(t, func() string {
		_, stderr, _ := ms[0].roost(t, "members", "forget", "lb3")
		return stderr
	})
	ms[0].must(t, "keys", "wait-held", "acme")
	for _, m := range ms[:2] {
		m.addLines(t, "acme,b\n")
		m.awaitTenant(t, "acme", "b")
	}
	wantOnlyTheMovedOneHeld := func(when string) {
		if _, body, _ := do(newClient(t, false), http.MethodGet, late.url("/acme/x"), nil); !strings.Contains(body, "tenant_held") {
			t.Errorf("%s, the late balancer responds to the moved tenant with %q", when, body)
		}
		late.awaitTenant(t, "globex", "a")
	}
	boot(t, late)
	wantOnlyTheMovedOneHeld("after its start")
	late.upgrade(t)
	wantOnlyTheMovedOneHeld("after an upgrade")
	late.must(t, "stop")
	ms[0].kill()
	ms[1].kill()
	boot(t, late)
	wantOnlyTheMovedOneHeld("after a start without its peers")
	late.addLines(t, "acme,held\nacme,b\n")
	late.awaitTenant(t, "acme", "b")
}
