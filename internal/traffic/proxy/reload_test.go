package proxy

import (
	"runtime"
	"strings"
	"testing"
	"time"
	"weak"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
)

// next returns a later snapshot in which the pool has another index, and a table with another hash key. A new node comes
// first in the roster, so the old node has another index too.
func (w *world) next() *core.Snapshot {
	old := &w.snap.Pools[0]
	table := *old.Table
	table.Hash.Key[0] = 1
	table.Roster = append([]core.RosterNode{{ID: "new", Weight: core.WeightOne}}, table.Roster...)
	page := &core.Page{}
	for s := range page.Rows {
		page.Rows[s] = core.Row{1, 0, core.NoNode, core.NoNode, core.NoNode, core.NoNode, core.NoNode, core.NoNode}
	}
	table.Pages = nil
	for range table.Slots() / core.PageSlots {
		table.Pages = append(table.Pages, page)
	}
	pool := *old
	pool.Table = &table
	pool.Nodes = append([]core.NodeView{{ID: "new", Addr: "10.0.0.9:80", EffectiveWeight: core.WeightOne, Health: core.Healthy, Live: &core.Live{}}}, old.Nodes...)
	pool.Seal()
	return &core.Snapshot{Listeners: w.snap.Listeners, Pools: []core.PoolView{{ID: "other"}, pool}}
}

func TestARefreshedExchangeHashesItsKeyAgain(t *testing.T) {
	w := newWorld(t)
	w.request(lines("GET /a HTTP/1.1", "Host: h"))
	before := w.x.Key.Hash
	if before == 0 {
		t.Fatal("Key.Hash = 0 after Choose, want the hash of the key")
	}
	w.x.End(core.StageConnect, core.FaultRefused, nil, noon)
	next := w.next()
	w.x.Refresh(next)
	if r := w.x.Choose(1, noon); r != core.NoObstacle {
		t.Fatalf("Choose after Refresh refused with %v, want a node", r)
	}
	if want := next.Pools[1].Table.Hash.Sum([]byte("/a")); w.x.Key.Hash != want || want == before {
		t.Errorf("Key.Hash after Refresh = %x, want %x, which must differ from the old %x", w.x.Key.Hash, want, before)
	}
}

func TestTriedNodeIsTranslatedToNewRoster(t *testing.T) {
	w := newWorld(t)
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	w.x.End(core.StageConnect, core.FaultRefused, nil, noon)
	w.x.Refresh(w.next()) // the tried node is still the first home, but has another index
	if r := w.x.Choose(1, noon); r != core.NoObstacle || w.x.Attempt.ID != "new" {
		t.Errorf("Choose after Refresh = %v with node %q, want the untried node new", r, w.x.Attempt.ID)
	}
}

func TestRemovedTriedNodeMatchesNoNodeInNewRoster(t *testing.T) {
	w := newWorld(t)
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	w.x.End(core.StageConnect, core.FaultRefused, nil, noon)
	for range 2 { // the tried node is missing from two snapshots in a row
		next := w.next()
		p := &next.Pools[1]
		p.Nodes[1] = core.NodeView{ID: "n2", Addr: "10.0.0.2:80", EffectiveWeight: core.WeightOne, Health: core.Healthy, Live: &core.Live{}}
		p.Seal()
		w.x.Refresh(next)
	}
	if r := w.x.Choose(1, noon); r != core.NoObstacle || w.x.Attempt.ID != "n2" {
		t.Errorf("Choose after Refresh = %v with node %q, want node n2", r, w.x.Attempt.ID)
	}
	if w.x.Attempt.Fresh {
		t.Error("Fresh = true after the tried node was removed, want false")
	}
}

func TestStaleConnectionIsStillRetriedAfterRefresh(t *testing.T) {
	w := newWorld(t)
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	w.x.Reused = true
	w.x.Sent = true
	if step := w.x.End(core.StageHead, core.FaultReset, nil, noon); step != core.StepRetry {
		t.Fatalf("End after a stale connection = %v, want StepRetry", step)
	}
	w.x.Refresh(w.next())
	if r := w.x.Choose(1, noon); r != core.NoObstacle || w.x.Attempt.ID != "n1" || !w.x.Attempt.Fresh {
		t.Errorf("Choose after Refresh = %v with node %q and Fresh = %t, want n1 on a fresh connection", r, w.x.Attempt.ID, w.x.Attempt.Fresh)
	}
}

func TestExchangeKeepsUsingRemovedPool(t *testing.T) {
	w := newWorld(t)
	text := lines("GET / HTTP/1.1", "Host: h")
	parse(t, h1.Request, text, &w.req)
	if r, ok := w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon); !ok {
		t.Fatalf("Accept returned the local reply %+v, want the request forwarded", r)
	}
	w.x.Refresh(&core.Snapshot{Pools: []core.PoolView{{ID: "other"}}})
	if r := w.x.Choose(1, noon); r != core.NoObstacle || w.x.Attempt.ID != "n1" {
		t.Errorf("Choose after the pool was removed = %v with node %q, want n1", r, w.x.Attempt.ID)
	}
}

func TestRemovedListenerRepliesAndCloses(t *testing.T) {
	w := newWorld(t)
	w.snap.Listeners[0].Retired = true
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	if !w.x.Close {
		t.Error("Close = false for a request on a retired listener, want true")
	}
	w.x.Abandon()
	for name, listeners := range map[string][]core.ListenerView{"zero": {{}}, "absent": nil} {
		w.snap.Listeners = listeners
		text := lines("GET / HTTP/1.1", "Host: h")
		parse(t, h1.Request, text, &w.req)
		r, ok := w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon)
		if ok || r.Status != 503 || r.Code != "listener_retired" || !w.x.Close {
			t.Errorf("%s listener: reply %+v, Close = %v; want 503 listener_retired and true", name, r, w.x.Close)
		}
	}
}

func TestNodeWaitIsRecordedAndNotForwarded(t *testing.T) {
	const chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n"
	for name, c := range map[string]struct {
		head, body string
		want       time.Duration
	}{
		"none":         {head: "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"},
		"one":          {"HTTP/1.1 200 OK\r\nXXX-FXLB-WAIT: 1.5s\r\nContent-Length: 0\r\n\r\n", "", 1500 * time.Millisecond},
		"garbage":      {head: "HTTP/1.1 200 OK\r\nXxx-Fxlb-Wait: soon\r\nContent-Length: 0\r\n\r\n"},
		"negative":     {head: "HTTP/1.1 200 OK\r\nXxx-Fxlb-Wait: -2s\r\nContent-Length: 0\r\n\r\n"},
		"two":          {"HTTP/1.1 200 OK\r\nXxx-Fxlb-Wait: 2s\r\nXxx-Fxlb-Wait: 20ms\r\nContent-Length: 0\r\n\r\n", "", 2 * time.Second},
		"in a trailer": {chunked + "\r\n", "0\r\nXxx-Fxlb-Wait: 70ms\r\n\r\n", 70 * time.Millisecond},
	} {
		w := newWorld(t)
		w.request(lines("GET / HTTP/1.1", "Host: h"))
		_, got := w.respond(c.head)
		rest, _, _ := w.x.ResBody.Next(nil, []byte(c.body))
		got += string(rest)
		if strings.Contains(strings.ToLower(got), "fxlb") {
			t.Errorf("%s: forwarded response = %q, want no wait field", name, got)
		}
		w.x.End(core.StageDone, core.NoFault, nil, noon)
		if r := w.x.Finish(noon); time.Duration(r.Wait) != c.want {
			t.Errorf("%s: Record.Wait = %v, want %v", name, time.Duration(r.Wait), c.want)
		}
	}
}

func TestNodeWaitIsResetBetweenAttempts(t *testing.T) {
	w := newWorld(t)
	w.snap.Pools[0].Settings.RetryOn503 = core.RetryAll
	next := w.next()
	next.Pools[1].Settings.RetryOn503 = core.RetryAll
	w.snap = &core.Snapshot{Listeners: w.snap.Listeners, Pools: next.Pools[1:]}
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	if turn, _ := w.respond(lines("HTTP/1.1 503 Busy", "Retry-After: 1", "Xxx-Fxlb-Wait: 9s", "Content-Length: 0")); turn != Retry {
		t.Fatalf("HandleResponse of a busy 503 = %v, want Retry", turn)
	}
	w.x.Choose(1, noon)
	w.respond(lines("HTTP/1.1 200 OK", "Content-Length: 0"))
	w.x.End(core.StageDone, core.NoFault, nil, noon)
	if got := w.x.Finish(noon).Wait; got != 0 {
		t.Errorf("Record.Wait = %v after a retry that reported no wait, want 0", time.Duration(got))
	}
}

func TestNodeStreamResetCountsAsResponse(t *testing.T) {
	for name, c := range map[string]struct {
		status         uint16
		step           core.Step
		broken, errors uint64
	}{
		"the connection broke":      {0, core.StepRetry, 1, 0},
		"the request was malformed": {400, core.StepFail, 0, 0},
		"the response failed":       {502, core.StepRetry, 0, 1},
	} {
		w := newWorld(t)
		w.request(lines("GET / HTTP/1.1", "Host: h"))
		w.x.Sent = true
		w.x.ResetStatus = c.status
		step := w.x.End(core.StageHead, core.FaultReset, nil, noon)
		l := w.snap.Pools[0].Nodes[0].Live
		if step != c.step || l.Requests.Load() != 1 || l.Broken.Load() != c.broken || l.Errors.Load() != c.errors {
			t.Errorf("%s: End = %v with %d requests, %d broken, %d errors; want %v with 1, %d, %d", name, step, l.Requests.Load(), l.Broken.Load(), l.Errors.Load(), c.step, c.broken, c.errors)
		}
		if r := w.x.Failed(); r.Code != "node_reset" {
			t.Errorf("%s: Failed() = %+v, want the code node_reset", name, r)
		}
	}
}

func TestStreamingResponseRetainsNoTable(t *testing.T) {
	w := newWorld(t)
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	w.respond(lines("HTTP/1.1 200 OK", "Content-Length: 5"))
	if w.x.Pool.Table != nil || w.x.Pool.Nodes != nil || w.x.Pool.ID != "p" || w.x.Pool.Live == nil {
		t.Errorf("Pool during the response body = %+v, want its ID and Live, but no Table or Nodes", w.x.Pool)
	}
	if step := w.x.End(core.StageBody, core.FaultReset, nil, noon); step != core.StepFail {
		t.Errorf("End after a reset in the body = %v, want StepFail", step)
	}
}

func TestLongResponseDoesNotKeepTheRoutesOfItsListener(t *testing.T) {
	w := newWorld(t)
	l := &w.snap.Listeners[0]
	other := &core.Route{Name: "other"}
	l.Routes = append(l.Routes, other)
	l.WithoutRoutes = &core.ListenerView{Name: l.Name, Settings: l.Settings}
	kept := weak.Make(other)
	w.request(lines("GET /events HTTP/1.1", "Host: h"))
	var head h1.Head
	response := lines("HTTP/1.1 200 OK", "Transfer-Encoding: chunked")
	parse(t, h1.Response, response, &head)
	w.x.HandleResponse(&head, response, noon)
	w.snap.Listeners = nil // as a reload does
	if runtime.GC(); kept.Value() != nil {
		t.Error("during the response, the exchange still keeps a route that it did not match")
	}
	runtime.KeepAlive(w)
}
