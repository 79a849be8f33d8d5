package top

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/core"
)

// balancer is a fake admin API that applies a change only if no other was made since its preview.
type balancer struct {
	t      *testing.T
	server *httptest.Server
	client *client.Client
	mu     sync.Mutex
	made   []string

	warning     string // of every response
	refusalCode string // if set, changes are refused with this code unless they are forced
}

func newBalancer(t *testing.T) *balancer {
	b := &balancer{t: t}
	b.server = httptest.NewServer(b)
	t.Cleanup(b.server.Close)
	var err error
	b.client, err = client.New(client.Options{Address: b.server.URL})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *balancer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	etag := fmt.Sprintf(`"%d"`, len(b.made))
	body, _ := io.ReadAll(r.Body)
	var answer any = api.Changed{Warning: b.warning}
	refuse := func(status int, why string) {
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(status)
		answer = api.Problem{Detail: why, Code: b.refusalCode}
	}
	switch key := r.URL.Query().Get("key"); {
	case key == "refused":
		refuse(http.StatusNotFound, "no such thing")
	case b.refusalCode != "" && !strings.Contains(string(body), "force"):
		refuse(http.StatusConflict, "use --force")
	case r.Method == http.MethodGet:
		answer = api.Key{Warning: b.warning, Pool: "functions", Key: key, Slot: 2117, Exception: "pin", Placed: "by a pin", Homes: []core.NodeID{"node-03"}, Next: []core.NodeID{"node-02", "node-01"},
			Spread: api.Spread{Homes: 1, Reason: "pin", Text: "the key is pinned"}}
	case r.URL.Query().Has("dry_run"):
		answer = api.Changed{Warning: b.warning, Preview: &api.Preview{ETag: etag, Lines: []string{"115 keys (11.5 %) get a new home. Their next request is cold.",
			"Most go to node-09 (21), node-04 (17), node-12 (14), 7 others.", "No other key moves. Open requests finish where they are."}}}
	case r.Header.Get("If-Match") != etag:
		refuse(http.StatusPreconditionFailed, "stale")
	default:
		b.made = append(b.made, r.Method+" "+strings.TrimPrefix(r.RequestURI, "/api/v1/pools/functions/")+string(body))
	}
	json.NewEncoder(w).Encode(answer)
}

// use presses keys, completes the API calls after each, and returns all changes so far.
func (b *balancer) use(s *state, keys string) string {
	for _, key := range keys {
		b.answer(s, typeIn(s, string(key)))
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(b.made, "; ")
}

func (b *balancer) answer(s *state, c call) {
	for c != nil {
		c = c(b.t.Context(), b.client)(s)
	}
}

func shows(t *testing.T, s *state, want string) {
	t.Helper()
	if !strings.Contains(text(s), want) {
		t.Errorf("the screen lacks %q:\n%s", want, text(s))
	}
}

func TestKeyPressesSendChanges(t *testing.T) {
	for keys, want := range map[string]string{
		"d\n": "", "dn": "", "d\x1b": "", "d→←\n": "", "deploy\n": "", "d y": "", "d\t\n": "", "xdy": "", "\tdy": "", "\t↓↓↓↓uy": "", "/dy\n": "",
		"dyy":           "POST nodes/node-02/drain{}",
		"xx↓d→\n":       "POST nodes/node-01/drain{}",
		"f/0.0.17\ndy":  "POST nodes/node-07/drain{}",
		"/12\ndy":       "POST nodes/node-12/drain{}",
		"ssgdy":         "POST nodes/node-12/drain{}",
		"G\nuy":         "POST nodes/node-12/undrain",
		"\tuy":          "DELETE pins?key=acme%2Fbilling",
		"/acme\nuy":     "DELETE pins?key=acme",
		"\t↓↓↓uy":       "DELETE pins?key=%1B%5B2J%E2%80%AEevil",
		"pq東\b\ny":      `PUT pins{"key":"q","nodes":["node-02"]}`,
		"\t↓p↓\t↑\t\ny": `PUT pins{"key":"acme/report","nodes":["node-02","node-01"]}`,
	} {
		b := newBalancer(t)
		s := showing(sample(12), 80, 24)
		s.readOnly = true
		if got := b.use(s, keys) + b.use(showing(sample(12), 20, 4), keys); got != "" {
			t.Errorf("keys %q made the changes %s when read-only or in a tiny window, want none", keys, got)
		}
		if got := b.use(showing(sample(12), 80, 24), keys); got != want {
			t.Errorf("keys %q made the changes %q, want %q", keys, got, want)
		}
	}
}

func TestConfirmationIsIgnoredBeforeItsPreview(t *testing.T) {
	b := newBalancer(t)
	s := showing(sample(3), 80, 24)
	late := typeIn(s, "d")
	own := typeIn(s, "n↓d")
	b.answer(s, late)
	if typeIn(s, "y→") != nil {
		t.Error("y triggered an API call before the dialog's own preview arrived")
	}
	b.answer(s, own)
	if got := b.use(s, "\n"); got != "" {
		t.Errorf("Enter after keys pressed before the preview made the changes %s, want none", got)
	}
}

func TestStalePreviewIsRefetched(t *testing.T) {
	b := newBalancer(t)
	s := showing(sample(3), 80, 24)
	b.use(s, "d")
	others := b.use(showing(sample(3), 80, 24), "uy")
	if got := b.use(s, "→\n"); got != others {
		t.Errorf("changes after confirming a stale preview = %s, want only the other user's %s", got, others)
	}
	shows(t, s, "changed meanwhile")
	shows(t, s, "[ n  keep it ]")
	b.use(s, "y")
	shows(t, s, "node-02 is draining")
}

func TestWarningsAndRemarksAreShown(t *testing.T) {
	b := newBalancer(t)
	b.warning = "no request can have this key"
	v := sample(3)
	v.Remarks = []string{"A rebalance is running."}
	s := showing(v, 120, 30)
	for _, keys := range []string{"/Typo\n", "p\n", "y"} { // the key, the preview of its pin, and the result
		b.use(s, keys)
		shows(t, s, b.warning)
	}
	b.use(s, "\n!")
	shows(t, s, "Remark: A rebalance is running.")
}

func TestRefusedDrainCanBeForced(t *testing.T) {
	b := newBalancer(t)
	b.refusalCode = core.CodeLastNode
	s := showing(sample(3), 80, 24)
	b.use(s, "d")
	shows(t, s, "d preview with --force")
	if got, want := b.use(s, "dy"), `POST nodes/node-02/drain{"force":true}`; got != want {
		t.Errorf("changes = %s, want %s", got, want)
	}
}

func TestFailuresAreShown(t *testing.T) {
	b := newBalancer(t)
	s := showing(sample(3), 80, 24)
	b.use(s, "/refused\n")
	shows(t, s, "no such thing")
	b.use(s, "u")
	shows(t, s, "Cannot unpin")
	b.use(s, "\nd")
	b.server.Close()
	b.use(s, "y")
	shows(t, s, "may have been made")
}

func TestTheSelectionSticksToItsNode(t *testing.T) {
	s := showing(sample(1000), 80, 24)
	typeIn(s, "/node-50\n")
	v := sample(1000)
	v.Nodes[900].State = api.StateDegraded
	s.show(v)
	for range orders {
		shows(t, s, ">node-50 ")
		typeIn(s, "s")
	}
	v.Nodes = slices.Delete(v.Nodes, 49, 50)
	if s.show(v); typeIn(s, "d") != nil {
		t.Error("d triggered an API call after the selected node was removed, so it acted on another node")
	}
	s.show(sample(1000))
	shows(t, s, ">node-50 ")
}

func TestListStaysAtTheTopWithoutInput(t *testing.T) {
	v := sample(1000)
	v.Nodes[1].State = api.StateHealthy
	v.Nodes[500].State = api.StateUnhealthy
	s := showing(v, 80, 24)
	s.show(sample(1000))
	shows(t, s, " node-02    unhealthy")
}

func TestPastedTextGoesOnlyToAPrompt(t *testing.T) {
	s := showing(sample(3), 80, 24)
	s.paste("q")
	shows(t, s, "ignored")
	typeIn(s, "/")
	s.paste("a\nb\n")
	s.paste(strings.Repeat("x", maxTyped))
	shows(t, s, `: a\nb_`)
	shows(t, s, "Too long")
}
