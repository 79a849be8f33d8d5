package engine_test

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	. "roost/internal/traffic/engine/enginetest"
)

// forModel makes rt the route for one model, and names it after the model.
func forModel(model string, rt *core.Route) *core.Route {
	rt.Name = model
	rt.Match.JSON = []core.MemberMatch{{Path: "model", Values: []string{model}}}
	return rt
}

func (engine subject) startWithModels(t *testing.T, nodes ...string) *proxy {
	return engine.start(t, func(s *Setup) {
		s.Pool.ReplayBody = 1 << 20
		s.Routes = []*core.Route{
			{Name: "upload", Match: core.Match{Methods: []string{"PATCH"}}},
			forModel("big", RouteBy(t, "json:org")),
			forModel("small", RouteBy(t, "json:user")),
			forModel("private", &core.Route{Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}),
			forModel("all", &core.Route{SendToAll: true}),
			{Name: "unknown", Reply: &core.Reply{Status: 404, Type: "text/plain", Body: "model_not_found"}},
		}
	}, nodes...)
}

// lateModel returns a body in which the keys and n other bytes precede the model.
func lateModel(model string, n int) string {
	return strings.TrimSuffix(lateKey(n), "}") + `,"user":"ann","model":"` + model + `"}`
}

func chunkedPostOf(body string) string {
	var b strings.Builder
	b.WriteString(CRLF("POST / HTTP/1.1", "Host: h", "Transfer-Encoding: chunked"))
	for chunk := range slices.Chunk([]byte(body), 999) {
		fmt.Fprintf(&b, "%x\r\n%s\r\n", len(chunk), chunk)
	}
	return b.String() + "0\r\n\r\n"
}

func routeName(r core.Record) string {
	if r.Route == nil {
		return ""
	}
	return r.Route.Name
}

func (engine subject) TestBodySelectsTheRouteAndItsKey(t *testing.T) {
	p := engine.startWithModels(t, mirrorsBodies(t))
	c, br := p.Send("")
	n := 0
	for _, encode := range []func(string) string{postOf, chunkedPostOf} {
		for _, size := range []int{0, 300_000} {
			for _, want := range []struct{ model, route, key, text string }{
				{"big", "big", "acme", lateModel("big", size)},
				{"other", "unknown", "", "model_not_found"},
				{"small", "small", "ann", lateModel("small", size)},
				{"private", "private", "", "address_forbidden"},
			} {
				go io.WriteString(c, encode(lateModel(want.model, size)))
				res, text := ReadAnswer(t, br, "POST")
				n++
				if r := p.Wait(n); !strings.Contains(text, want.text) || res.Close || routeName(r) != want.route || string(r.Key) != want.key {
					t.Fatalf("model %s after %d bytes: got %s %.100q, route %q, key %q, close %t; want %.100q, route %q, key %q and keep-alive",
						want.model, size, res.Status, text, routeName(r), r.Key, res.Close, want.text, want.route, want.key)
				}
			}
		}
	}
}

func (engine subject) TestBodyThatCannotSelectARouteIsRefused(t *testing.T) {
	p := engine.startWithModels(t, refusing(t))
	with := func(field string) string {
		return strings.Replace(postOf(`{"model":"big"}`), "\r\n", "\r\n"+field+"\r\n", 1)
	}
	for i, c := range []struct {
		request string
		status  int
		code    string
	}{
		{postOf(`{"model":"small",` + lateModel("big", 300_000)[1:]), 400, "json_ambiguous"},
		{chunkedPostOf(`{"model":"big"}{"model":"small"}`), 400, "json_invalid"},
		{postOf(`{"model":"big"`), 400, "json_invalid"},
		{postOf(`{"model":"big","a":` + strings.Repeat("[", 99)), 400, "json_too_complex"},
		{with("Content-Encoding: br"), 415, "json_encoded"},
		{with(`Content-Type: application/json; Charset="utf-7"`), 415, "json_encoded"},
		{CRLF("POST / HTTP/1.1", "Host: h", "Content-Length: 40000000") + "{", 413, "body_too_large"},
	} {
		conn, br := p.Send("")
		go io.WriteString(conn, c.request)
		res, text := ReadAnswer(t, br, "POST")
		if r := p.Wait(i + 1); res.StatusCode != c.status || !strings.Contains(text, c.code) || r.Tries != 0 || r.Route != nil || r.Key != nil {
			t.Errorf("%.120q: got %s %q, record %+v; want %d %s, without a try, route or key", c.request, res.Status, text, r, c.status, c.code)
		}
	}
}

func (engine subject) TestBodyIsNotHeldIfAnEarlierRouteMatches(t *testing.T) {
	p := engine.startWithModels(t, Node(t, func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).EnableFullDuplex()
		w.Header().Set("Connection", "close")
		w.WriteHeader(409) // a success would wait for the upload
		w.(http.Flusher).Flush()
	}))
	_, br := p.Send(CRLF("PATCH / HTTP/1.1", "Host: h", "Content-Length: 1000") + "not JSON")
	if res, _ := ReadAnswer(t, br, "PATCH"); res.StatusCode != 409 {
		t.Errorf("PATCH with an incomplete body: got %s, want the node's 409", res.Status)
	}
}

func (engine subject) TestBodyThatSelectsTheRouteIsRetriedAndSentToAll(t *testing.T) {
	p := engine.startWithModels(t, refusing(t), mirrorsBodies(t), mirrorsBodies(t))
	body := lateModel("big", 300_000)
	c, br := p.Send("")
	go io.WriteString(c, postOf(body))
	if res, got := ReadAnswer(t, br, "POST"); got != body || p.Wait(1).Tries != 2 {
		t.Errorf("POST: got %s with %d bytes, record %+v; want the same %d bytes back after 2 tries", res.Status, len(got), p.Wait(1), len(body))
	}
	go io.WriteString(c, postOf(lateModel("all", 300_000)))
	if res, _ := ReadAnswer(t, br, "POST"); summary(res) != "502: 3 nodes, 1 failed" {
		t.Errorf("POST to all nodes: got %q, want 502 with 1 of 3 nodes failed", summary(res))
	}
}

func (engine subject) TestReloadKeepsTheRoutesOfABodyThatIsArriving(t *testing.T) {
	p := engine.startWithModels(t, mirrorsBodies(t))
	body := lateModel("small", 100)
	c, br := p.Send(CRLF("POST / HTTP/1.1", "Host: h", "Expect: 100-continue", fmt.Sprint("Content-Length: ", len(body))))
	if res, _ := ReadAnswer(t, br, "POST"); res.StatusCode != 100 {
		t.Fatalf("POST with Expect: got %s, want 100", res.Status)
	}
	// The new snapshot has other routes, and another pool at the old pool's index.
	set := &Setup{Routes: []*core.Route{{Name: "new", Reply: &core.Reply{Status: 410}}}}
	set.Listener, set.Pool = Settings()
	next := Snapshot(set, refusing(t))
	next.Seq = 2
	next.Pools[0].ID = "other"
	next.Pools = append(next.Pools, p.First.Pools[0])
	p.Snap.Store(next)
	io.WriteString(c, body)
	if res, got := ReadAnswer(t, br, "POST"); got != body || routeName(p.Wait(1)) != "small" {
		t.Errorf("POST across the reload: got %s %q, record %+v; want the echoed body and route small", res.Status, got, p.Wait(1))
	}
	if got := RoundTrip(t, c, br); got != "410" {
		t.Errorf("the next request got %s, want 410 from the new route", got)
	}
}

func (engine subject) TestBodyWithoutARouteIsFreedWhenItsClientLeaves(t *testing.T) {
	p := engine.startWithModels(t, refusing(t))
	c, _ := p.Send(postOf(`{"model":"big",` + lateKey(800_000)[1:])[:700_000])
	c.Close()
	if r := p.Wait(1); r.Tries != 0 || r.Route != nil {
		t.Errorf("record = %+v, want 0 tries and no route", r)
	}
}
