package top

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/core"
)

// olderRelease serves views without screens and problems, and a status in which pool rooms has no
// nodes. If strict is set, it rejects the parameters of later releases instead of ignoring them.
func olderRelease(t *testing.T, strict bool) *client.Client {
	v := sample(3)
	v.Screen = ""
	v.Start = ""
	v.Problems = nil
	v.ProblemCount = 0
	v.Headline = api.Headline{Level: api.LevelInfo, Text: "All 3 nodes are healthy."}
	view, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strict && r.URL.Query().Has("overview"):
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(http.StatusUnprocessableEntity)
			json.NewEncoder(w).Encode(api.Problem{Detail: "unknown query parameter"})
		case strings.HasSuffix(r.URL.Path, "/status"):
			json.NewEncoder(w).Encode(core.Status{Ready: true, Pools: []core.PoolStatus{{ID: "rooms"}}})
		case strings.HasSuffix(r.URL.Path, "/stream"):
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprintf(w, "event: view\ndata: %s\n\n", view)
		default:
			w.Write(view)
		}
	}))
	t.Cleanup(server.Close)
	c, err := client.New(client.Options{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestOlderBalancerShowsProblemsAndPools(t *testing.T) {
	for _, strict := range []bool{false, true} {
		c := olderRelease(t, strict)
		v, err := First(t.Context(), c, "")
		if err != nil {
			t.Fatal(err)
		}
		s := showing(v, 80, 24)
		shows(t, s, "!! Pool rooms has no nodes")
		shows(t, s, ">node-02")

		typeIn(s, "\x1b")
		anyRelease(c)(t.Context(), s.screen, s.show)
		shows(t, s, "!! Pool rooms has no nodes")
		shows(t, s, "!! pool >rooms")
		if typeIn(s, "↓\n"); s.screen.Pool != "functions" {
			t.Errorf("Enter opens %+v, want the pool functions", s.screen)
		}
	}
}
