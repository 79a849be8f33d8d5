package admin

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

func TestChangeRequestsMapToChanges(t *testing.T) {
	const pool, node = "/api/v1/pools/fn", "/api/v1/pools/fn/nodes/n2"
	synctest.Test(t, func(t *testing.T) {
		hold := func(kind core.HoldKind, deadline time.Duration) core.Hold {
			return core.Hold{Kind: kind, Cause: "operator", Deadline: deadline} // Options.Change sets the time
		}
		for _, x := range []struct {
			method, target, body string
			want                 core.Change
		}{
			{"POST", pool + "/nodes", `{"address":"10.0.0.9:80"}`,
				core.AddNode{Pool: "fn", Node: core.Node{ID: "10.0.0.9:80", Addr: "10.0.0.9:80", Weight: 1000}}},
			{"POST", pool + "/nodes", `{"address":"10.0.0.9:80","name":"n9","weight":0.5,"zone":"b"}`,
				core.AddNode{Pool: "fn", Node: core.Node{ID: "n9", Addr: "10.0.0.9:80", Weight: 500, Zone: "b"}}},
			{"POST", pool + "/nodes", `{"address":"unix:/run/a=b*2"}`,
				core.AddNode{Pool: "fn", Node: core.Node{ID: "unix:/run/a=b*2", Addr: "unix:/run/a=b*2", Weight: 1000}}},
			{"POST", pool + "/nodes", `{"address":"10.0.0.9:80","name":"n9","ports":{"mqtt":1883},"public":"n9.example"}`,
				core.AddNode{Pool: "fn", Node: core.Node{ID: "n9", Addr: "10.0.0.9:80", Weight: 1000, Ports: map[string]uint16{"mqtt": 1883}, Public: "n9.example"}}},
			{"DELETE", node, "", core.RemoveNode{Pool: "fn", Node: "n2"}},
			{"PATCH", node, `{"weight":0.001}`, core.SetWeight{Pool: "fn", Node: "n2", Weight: 1}},
			{"PATCH", node, `{"weight":1000}`, core.SetWeight{Pool: "fn", Node: "n2", Weight: core.MaxWeight}},
			{"PATCH", node, `{"weight":null}`, core.SetWeight{Pool: "fn", Node: "n2"}},
			{"POST", node + "/drain", "", core.SetHold{Pool: "fn", Node: "n2", Hold: hold(core.Draining, 0)}},
			{"POST", node + "/drain", `{"deadline":"1m30s","force":true}`,
				core.SetHold{Pool: "fn", Node: "n2", Hold: hold(core.Draining, 90*time.Second), Force: true}},
			{"POST", node + "/down", `{}`, core.SetHold{Pool: "fn", Node: "n2", Hold: hold(core.Down, 0)}},
			{"POST", node + "/undrain", "", core.LiftHold{Pool: "fn", Node: "n2"}},
			{"PUT", pool + "/pins", `{"key":"a/b","nodes":["n2","10.0.0.1:80"],"by":"api"}`,
				core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "a/b", Nodes: []core.NodeID{"n2", "10.0.0.1:80"}}}},
			{"PUT", pool + "/pins", `{"key":"é","homes":3}`, core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "é", Homes: 3}}},
			{"DELETE", pool + "/pins?key=a%2Fb%26c+d", "", core.RemovePin{Pool: "fn", Key: "a/b&c d"}},
			{"PATCH", pool, `{"homes":2}`, core.SetHomes{Pool: "fn", Homes: 2}},
			{"PATCH", pool, `{"homes":null}`, core.SetHomes{Pool: "fn"}},
		} {
			f := new(fake)
			w := call(New(f.options()), x.method, x.target, x.body)
			if w.Code != 200 || len(f.changes) != 1 || !reflect.DeepEqual(f.changes[0], x.want) {
				t.Errorf("%s %s %s: status %d, changes %#v; want 200 and only %#v\n%s", x.method, x.target, x.body, w.Code, f.changes, x.want, w.Body)
			}
			if etag := w.Header().Get("ETag"); etag != `"43"` || strings.TrimSpace(w.Body.String()) != `{"revision":43,"pool":"fn","epoch":"1.4.28-0a0b0c0d"}` {
				t.Errorf("%s %s: ETag %s, body %s; want revision 43 in both, with the pool and the epoch", x.method, x.target, etag, w.Body)
			}
		}
	})
}

// A node's ID may be an address, with colons, brackets or the slashes of a socket path.
func TestNodesAreFoundByAnyID(t *testing.T) {
	for _, id := range []core.NodeID{"n2", "10.0.0.1:80", "[::1]:80", "unix:/run/x.sock", "unix:/run/a b%2F?#.sock", "ü", "a+b", "%41", "..", "drain"} {
		f := new(fake)
		o := f.options()
		o.Status = func() core.Status {
			return core.Status{Pools: []core.PoolStatus{{ID: "a/b", Nodes: []core.NodeStatus{{ID: id, Zone: "here"}}}}}
		}
		address := start(t, New(o))
		target := "/api/v1/pools/a%2Fb/nodes/" + url.PathEscape(string(id))
		if id == ".." {
			target = "/api/v1/pools/a%2Fb/nodes/%2E%2E"
		}
		send := func(method, target string) int {
			r := request(t, method, "/", nil)
			r.URL = &url.URL{Opaque: target} // no normalization
			answer, err := http.DefaultClient.Do(&http.Request{Method: method, URL: &url.URL{Scheme: "http", Host: address, Opaque: target}, Host: "localhost"})
			if err != nil {
				t.Fatal(err)
			}
			answer.Body.Close()
			return answer.StatusCode
		}
		if status := send("GET", target); status != 200 {
			t.Errorf("GET %s: status %d, want 200", target, status)
		}
		if status := send("POST", target+"/undrain"); status != 200 || !reflect.DeepEqual(f.changes, []core.Change{core.LiftHold{Pool: "a/b", Node: id}}) {
			t.Errorf("POST %s/undrain: status %d, changes %#v; want 200 and one LiftHold of node %q", target, status, f.changes, id)
		}
	}
}

func TestChangeRequiresCurrentIfMatch(t *testing.T) {
	for match, want := range map[string]string{"": "none", "*": "none", `"0"`: "0", ` "42" `: "42"} {
		f := new(fake)
		w := call(New(f.options()), "DELETE", "/api/v1/pools/fn/nodes/n2", "", "If-Match", match)
		if w.Code != 200 || len(f.revs) != 1 || f.revs[0] != want {
			t.Errorf("DELETE with If-Match %q: status %d, revisions %v; want 200 and [%s]", match, w.Code, f.revs, want)
		}
	}
	for _, match := range []string{"42", `"`, `"42`, `42"`, `""`, `"-1"`, `"99999999999999999999"`, `"1","2"`, "x"} {
		f := new(fake)
		w := call(New(f.options()), "DELETE", "/api/v1/pools/fn/nodes/n2", "", "If-Match", match)
		if p := problem(t, w.Code, w.Header(), w.Body.String()); w.Code != 400 || p.Code != api.CodeBadRequest || f.changes != nil {
			t.Errorf("DELETE with If-Match %q: %d %s; want 400 %s and no change", match, w.Code, w.Body, api.CodeBadRequest)
		}
	}
	for _, target := range []string{"/status", "/nodes", "/pools", "/pools/fn", "/pools/fn/nodes", "/pools/fn/nodes/n2", "/pools/fn/pins"} {
		if w := call(New(options()), "GET", "/api/v1"+target, ""); w.Header().Get("ETag") != `"42"` {
			t.Errorf("GET %s: ETag %s, want \"42\"", target, w.Header().Get("ETag"))
		}
	}
}

func TestRefusedChangesReturnTheReason(t *testing.T) {
	for code, want := range map[string]int{
		core.CodeNoPool: 404, core.CodeNoNode: 404, core.CodeNoPin: 404,
		core.CodeListedElsewhere: 409, core.CodeLastNode: 409, core.CodeNodeExists: 409,
		core.CodeRevisionChanged: 412, core.CodeBadChange: 422, core.CodeStoreUnavailable: 503, core.CodeShuttingDown: 503,
	} {
		f := &fake{refuse: fmt.Errorf("make a change: %w", &core.ChangeError{Code: code, Text: "because, \"quoted\" & <so> on"})}
		w := call(New(f.options()), "DELETE", "/api/v1/pools/fn/nodes/n2", "")
		if p := problem(t, w.Code, w.Header(), w.Body.String()); w.Code != want || p.Code != code || p.Detail != `because, "quoted" & <so> on` {
			t.Errorf("change refused with %s: %d %s; want %d with that code and the error's text", code, w.Code, w.Body, want)
		}
	}
	f := &fake{refuse: context.DeadlineExceeded}
	if w := call(New(f.options()), "DELETE", "/api/v1/pools/fn/nodes/n2", ""); w.Code != 503 || !strings.Contains(w.Body.String(), api.CodeUnfinished) {
		t.Errorf("change that timed out: %d %s; want 503 %s", w.Code, w.Body, api.CodeUnfinished)
	}
}

func TestRefusedReloadReturnsAllErrors(t *testing.T) {
	f := &fake{reload: api.Reload{Digest: "0123456789ab", Errors: state().Reload.Errors}}
	o := f.options()
	var asked []string
	o.Reload = func(_ context.Context, by string, dry bool) api.Reload {
		asked = append(asked, fmt.Sprint(by, dry))
		return f.reload
	}
	s := New(o)
	w := call(s, "POST", "/api/v1/reload", "")
	if w.Code != 200 || !strings.Contains(w.Body.String(), `"ok":false`) || strings.Count(w.Body.String(), `"line":3,"column":5`) != 2 {
		t.Errorf("POST /reload with errors: %d %s; want 200 with ok false and both errors at 3:5", w.Code, w.Body)
	}
	call(s, "POST", "/api/v1/reload?dry_run=true", "")
	if got := fmt.Sprint(asked); got != "[apifalse apitrue]" {
		t.Errorf("arguments of the Reload calls = %s, want [apifalse apitrue]", got)
	}
}
