package admin

import (
	"log/slog"
	"strconv"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/observe/hitrate"
)

func TestViewsAreServerSentEvents(t *testing.T) {
	s := New(options())
	got := call(s, "GET", "/api/v1/view/stream?pool=fn", "").Body.String()
	if got != "event: view\ndata: {\"pool\":\"fn\"}\n\nevent: change\ndata: {\"set\":{}}\n\n" || len(s.streams) > 0 {
		t.Errorf("stream = %q with %d slots still taken, want a view event, a change event and no slots", got, len(s.streams))
	}
}

func TestOutcomesCountResponsesToClients(t *testing.T) {
	m := NewMetrics(sources())
	route := &core.Route{Name: "r", PoolID: "fn"}
	for _, r := range []core.Record{
		{Status: 200, NodeNanos: 1, Tries: 2}, {Status: 500, NodeNanos: 1},
		{Status: 101, NodeNanos: 1, Upgraded: true}, {Proto: core.ProtoTCP, NodeNanos: 1},
		{Status: 503, Reason: "no_nodes"}, {Proto: core.ProtoTCP, Reason: "no_nodes"}, {Proto: core.ProtoTCP, Reason: "client_gone"},
	} {
		m.Configure([]core.ListenerView{{Name: "web", Routes: []*core.Route{route}}})
		r.Route = route
		m.Observe(&r)
	}
	if got := m.Outcomes("fn"); got != (core.Outcomes{Served: 2, Refused: 3, Failed: 3}) {
		t.Errorf("Outcomes = %+v, want 2 served, 3 refused and 3 failed", got)
	}
}

func TestAffinityHitsAreInMetrics(t *testing.T) {
	s := sources()
	s.Status = func() core.Status {
		return core.Status{Pools: []core.PoolStatus{{ID: "fn", CameHome: &core.CameHome{Share: 0.5}}}}
	}
	s.CameHome = func(core.PoolID) hitrate.Counts { return hitrate.Counts{Home: 9, Busy: 1, Gone: 2, Moved: 3} }
	text := exposition(t, NewMetrics(s))
	for series, want := range map[string]float64{`came_home_ratio{pool="fn"}`: 0.5, `came_home_total{pool="fn"}`: 9,
		`cold_requests_total{pool="fn",reason="busy"}`: 1, `cold_requests_total{pool="fn",reason="gone"}`: 2, `cold_requests_total{pool="fn",reason="moved"}`: 3} {
		if got := value(t, text, "roost_"+series); got != want {
			t.Errorf("%s is %v, want %v", series, got, want)
		}
	}
}

func TestTheLatestEventsComeFirst(t *testing.T) {
	e := NewEvents(slog.DiscardHandler)
	for i := range maxKept + 5 {
		slog.New(e).Info(strconv.Itoa(i))
		if got := e.Latest(3); len(got) != min(i+1, 3) || got[0].Message != strconv.Itoa(i) {
			t.Fatalf("Latest(3) after event %d = %+v, want %d events, the newest first", i, got, min(i+1, 3))
		}
	}
}
