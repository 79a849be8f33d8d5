package proxy

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// byModel gives the world two routes with the given path, for the models a and b. The second is the
// world's own route.
func (w *world) byModel(path string) (a, b *core.Route) {
	a, b = &core.Route{Name: "a", PoolID: w.route().PoolID}, w.route()
	for model, rt := range map[string]*core.Route{"a": a, "b": b} {
		rt.Match = core.Match{JSON: []core.MemberMatch{{Path: "model", Values: []string{model}}}}
		if err := route.AddPattern(&rt.Match, path); err != nil {
			w.t.Fatal(err)
		}
	}
	w.snap.Listeners[0].Routes = []*core.Route{a, b}
	return a, b
}

// post passes a request with its body to the exchange, and returns the local reply, if any.
func (w *world) post(target, body string, fields ...string) LocalReply {
	reply := w.accept(lines(append([]string{"POST " + target + " HTTP/1.1", "Host: h", fmt.Sprint("Content-Length: ", len(body))}, fields...)...))
	if w.x.KeyInBody {
		var p BodyPeek
		w.x.StartBodyPeek(&p, nil)
		_, _, reply = w.x.PeekBody(w.snap, &p, []byte(body), false, noon)
	}
	return reply
}

func TestRateCountsOnlyOnTheRouteMatchedByBody(t *testing.T) {
	w := newWorld(t)
	w.limit(perMinute(1, false))
	w.byModel("/*")
	var got []uint16
	for _, model := range []string{"a", "a", "b", "b", "a", "c"} {
		got = append(got, w.post("/", `{"model":"`+model+`"}`).Status)
	}
	if want := "[0 0 0 429 0 404]"; fmt.Sprint(got) != want {
		t.Errorf("statuses for the models a, a, b, b, a, c = %v, want %s (0 means forwarded)", got, want)
	}
}

func TestRouteMatchedByBodyRewritesTheRequest(t *testing.T) {
	w := newWorld(t)
	a, b := w.byModel("/v1/{op}")
	var err error
	b.Rewrite, err = route.ParseRewrite("/api/{op}", &b.Match)
	if err != nil {
		t.Fatal(err)
	}
	a.Headers.Request = w.rules("X-Route", "a")
	b.Headers.Request = w.rules("X-Route", "b")
	if reply := w.post("/v1/chat", `{"model":"b"}`, "Content-Type: text/plain; charset=UTF-8", "Content-Encoding: identity"); reply.Status != 0 {
		t.Fatalf("POST for model b got the local reply %+v, want it forwarded", reply)
	}
	w.x.Choose(1, noon)
	if got := string(w.x.AppendRequest(nil)); !strings.HasPrefix(got, "POST /api/chat ") || !strings.Contains(got, "X-Route: b\r\n") {
		t.Errorf("forwarded request = %q, want POST /api/chat with X-Route: b", got)
	}
}

func TestRouteMatchedByBodyPrecedesTheRedirectToHTTPS(t *testing.T) {
	w := newWorld(t)
	w.set().RedirectPort = 443
	_, b := w.byModel("/*")
	b.NamesListener = true
	for body, want := range map[string]uint16{`{"model":"a"}`: 308, `{"model":"b"}`: 0} {
		if reply := w.post("/", body); reply.Status != want {
			t.Errorf("POST of %s: local reply %+v, want status %d", body, reply, want)
		}
	}
}

func TestSecretPathIsNotRecordedWithoutARoute(t *testing.T) {
	w := newWorld(t)
	a, _ := w.byModel("/hook/{token}")
	a.Match.Paths = nil
	for body, want := range map[string]string{`{"model":"b"}`: "/hook/hush", `{"model":"c"}`: "", `{`: ""} {
		w.post("/hook/hush", body)
		if got := w.x.Finish(noon).Target; got != want {
			t.Errorf("POST of %s: Record.Target = %q, want %q", body, got, want)
		}
	}
}

func TestOnlySharedAuthPrecedesTheBody(t *testing.T) {
	staff := &core.Auth{Users: "staff"}
	guests := &core.Auth{Users: "guests"}
	for name, c := range map[string]struct {
		other core.Route
		want  Need
	}{
		"the same users": {core.Route{Auth: staff}, NeedPassword},
		"other users":    {core.Route{Auth: guests}, NeedBody},
		"no auth":        {core.Route{}, NeedBody},
		"a fixed 404":    {core.Route{Reply: &core.Reply{Status: 404}}, NeedPassword},
	} {
		w := newWorld(t)
		w.snap.Listeners[0].Settings.Restricted = true
		a, b := w.byModel("/*")
		a.Auth = staff
		b.Auth = c.other.Auth
		b.Reply = c.other.Reply
		w.accept(lines("POST / HTTP/1.1", "Host: h", "Content-Length: 9"))
		if got, _ := w.x.Next(noon); got != c.want {
			t.Errorf("second route with %s: Next() = %d, want %d", name, got, c.want)
		}
	}
}

func TestRateOfTheOnlyPossibleRouteCountsEachUploadOnce(t *testing.T) {
	w := newWorld(t)
	w.limit(perMinute(3, false))
	w.snap.Listeners[0].Settings.Restricted = true
	_, b := w.byModel("/*")
	w.snap.Listeners[0].Routes = []*core.Route{b}
	got := []uint16{w.post("/", `{"model":"b"}`).Status}
	for range 3 {
		got = append(got, w.accept(lines("POST / HTTP/1.1", "Host: h", "Content-Length: 9")).Status)
	}
	if want := "[0 0 0 429]"; fmt.Sprint(got) != want {
		t.Errorf("statuses of one complete and three unfinished uploads = %v, want %s", got, want)
	}
}
