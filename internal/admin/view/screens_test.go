package view

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

func codes(all []core.Problem) (found []string) {
	for _, p := range all {
		found = append(found, p.Code)
	}
	return found
}

func TestRefusalsAreAProblemForAMinute(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		w.status.Listeners = []core.ListenerStatus{{Name: "web"}}
		refuse := func(n uint64) {
			w.request("web", "", n, 0)
			w.refusals[[2]string{"web", "no_route"}] += n
		}
		w.pass(100, func() { w.request("web", "app", 100, 0); refuse(1) })
		if got := w.described().Problems; len(got) > 0 {
			t.Errorf("problems with 1 %% of requests refused = %+v, want none", got)
		}
		began := time.Now()
		w.pass(30, func() { refuse(500) })
		if got := w.described().Problems; len(got) != 1 || got[0].Code != "no_route" || got[0].Since.Sub(began).Abs() > trafficEvery*time.Second {
			t.Errorf("problems with most requests refused = %+v, want only no_route, since about %v", got, began)
		}
		if w.pass(60 + trafficEvery); len(w.described().Problems) > 0 || len(w.traffic) > 13 {
			t.Errorf("a minute after the last refusal: problems %+v and %d stored readings, want none and at most 13", w.described().Problems, len(w.traffic))
		}
	})
}

func TestProblemsOfAViewAreBoundedAndHideKeys(t *testing.T) {
	inWorld(t, 100, 2, func(t *testing.T, w *world) {
		for i := range 99 {
			w.judge(i, 0, core.Unhealthy, "refused")
		}
		w.status.Pools[99].Notes = []string{`the pin of key "hush" lacks "n9"`}
		v := w.look("p99")
		if len(v.Problems) != maxProblems || v.ProblemCount != 100 || v.Problems[0].Code != "edit_ignored" {
			t.Errorf("the view counts %d problems and lists %v; want 100, with %d listed and edit_ignored first", v.ProblemCount, codes(v.Problems), maxProblems)
		}
		if text, _ := json.Marshal(v); strings.Contains(string(text), "hush") {
			t.Errorf("the view reveals a pinned key: %s", v.Problems[0].Text)
		}
	})
}

func TestOverviewListsEveryPart(t *testing.T) {
	inWorld(t, 2, 3, func(t *testing.T, w *world) {
		w.current.Load().Listeners = []core.ListenerView{{Name: "web", Routes: []*core.Route{{Name: "api", PoolID: "p0",
			Match: core.Match{Hosts: []string{"example.com"}, Paths: []core.Pattern{{Text: "/v1/*"}}, Fields: []core.FieldMatch{{Name: "x-token", Exact: "hush"}}}}}}}
		w.status.Listeners = []core.ListenerStatus{{Name: "notes", Address: ":81"}, {Name: "web", Address: ":443", TLS: true, Connections: 7,
			Certificates: []core.CertStatus{{File: "web.pem", Names: []string{"example.com"}, NotAfter: time.Now().Add(100 * time.Hour)}}}}
		w.status.Services = []core.ServiceStatus{{ID: "notes", Address: ":81", State: "stopped", Refusing: true, Problem: "it exited"}}
		w.status.Announced = []core.AnnouncedStatus{{ID: "p1", State: "served", Domains: []string{"wiki.example.com"},
			Nodes: []core.AnnouncedNode{{Address: "10.0.100.100:8080", From: "web1", State: "up"}}}}
		w.status.Members = core.MembersStatus{Self: "lb1", Leader: "lb1", Majority: true, Members: []core.MemberStatus{
			{ID: "lb1", Roles: "balancer", Address: "a:1", Heard: true}, {ID: "web1", Roles: "agent", Address: "b:1"}}}
		w.judge(0, 1, core.Unhealthy, "refused")
		w.pass(20, func() { w.request("web", "api", 200, 1); w.serve(0, 0, 200, 1, time.Millisecond) })
		v := w.show(api.Screen{Overview: true})
		var got []string
		for _, i := range v.Items {
			got = append(got, fmt.Sprintf("%s %s|%s|%s|%s %d|%s|%v", i.Kind, i.Name, i.State, i.Detail, i.Level, i.Problems, string(i.Pool)+string(i.Service), i.Traffic))
		}
		want := []string{
			"listener notes|refusing clients|:81 → service notes|error 0|notes|{0 0 0}",
			"listener web|open|:443, TLS|info 0||{200 0.005 7}",
			"route api|→ p0|example.com/v1/*, by x-token; no key|warn 0|p0|{200 0.005 0}",
			"pool p0|2 of 3 nodes healthy||warn 1|p0|{200 0.005 0}",
			"service notes|refusing clients|:81|error 1|notes|{0 0 0}",
			"service p1|1 of 1 node up|wiki.example.com from web1|info 0|p1|{0 0 0}",
			"certificate web.pem|expires in 4 days|example.com|warn 1||{0 0 0}",
			"member lb1|this balancer, leader|balancer, a:1|info 0||{0 0 0}",
			"member web1|unreachable|agent, b:1|warn 1||{0 0 0}",
		}
		if !slices.Equal(got, want) {
			t.Errorf("items of the overview:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		if v.Start != api.ScreenOverview || v.Totals.Rate != 200 || v.Headline.Text != "Service notes refuses clients: it exited." {
			t.Errorf("start %q, totals %+v, headline %+v; want the overview, rate 200 and a headline on service notes", v.Start, v.Totals, v.Headline)
		}
		if v := w.look("p1"); v.Origin != "Announced for wiki.example.com by web1." || v.Nodes[0].Agent != "web1" {
			t.Errorf("announced pool: origin %q, agent %q; want wiki.example.com, announced by web1", v.Origin, v.Nodes[0].Agent)
		}
	})
}

func TestAViewerOfAThousandBusyPoolsGetsAtMost50KBASecond(t *testing.T) {
	inWorld(t, 1000, 2, func(t *testing.T, w *world) {
		web := core.ListenerView{Name: "web"}
		for _, p := range w.status.Pools {
			web.Routes = append(web.Routes, &core.Route{Name: string(p.ID), PoolID: p.ID, Match: core.Match{Hosts: []string{string(p.ID) + ".example.com"}}})
		}
		w.current.Load().Listeners = []core.ListenerView{web}
		load := uint64(100)
		everything := func() {
			load += 50
			for i, r := range web.Routes {
				w.request("web", r.Name, load, 1)
				w.serve(i, 0, load, 1, time.Millisecond)
			}
		}
		w.pass(11, everything)
		next, _ := w.watchScreen(api.Screen{Overview: true})
		_, first, _ := next()
		w.pass(1, everything)
		_, data, _ := next()
		var c api.ViewChange
		json.Unmarshal(data, &c)
		if t.Logf("%d bytes at first, then %d a second for %d items", len(first), len(data), len(c.Traffic)); len(c.Traffic) != 2000 || len(data) > 50_000 {
			t.Errorf("the change has %d items in %d bytes, want 2000 in at most 50000", len(c.Traffic), len(data))
		}
	})
}

func TestServiceScreenShowsWakeUpAndOutput(t *testing.T) {
	inWorld(t, 0, 1, func(t *testing.T, w *world) {
		w.status.Services = []core.ServiceStatus{{ID: "shop", State: "frozen", Instances: 1, Woken: new(time.Now()), WokenBy: "10.0.0.7", WakeSeconds: 0.24}}
		w.output = strings.Repeat("old\n", 200) + "\x1b[32mready\x1b[0m\r\n10 %\r100 %\n\xff"
		w.events = []api.Event{{Message: "woke", Attrs: []byte(`{"service":"shop"}`)}, {Message: "woke", Attrs: []byte(`{"service":"other"}`)},
			{Message: "shop: exited", Tag: api.EventTag{Service: "shop"}}, {Message: "shop-2: exited", Tag: api.EventTag{Service: "shop"}},
			{Message: "shopping: exited", Tag: api.EventTag{Service: "shopping"}}}
		w.pass(12)
		v := w.show(api.Screen{Service: "shop"})
		if s := v.Service; len(s.Output) != maxOutputLines || !slices.Equal(s.Output[97:], []string{"ready", "100 %", "\ufffd"}) ||
			s.Facts[0] != (api.Fact{Name: "Last wake-up", Text: "12 s ago, by 10.0.0.7; it took 240 ms"}) || len(v.Events) != 3 {
			t.Errorf("service = %+v, events %v; want %d cleaned output lines, the last wake-up as first fact, and 3 events", s, v.Events, maxOutputLines)
		}
		_, err := w.Follow(t.Context(), api.Screen{Service: "none"})
		if c, ok := errors.AsType[*core.ChangeError](err); !ok || c.Code != core.CodeNoService {
			t.Errorf("Follow of an unknown service = %v, want the code %s", err, core.CodeNoService)
		}
	})
}

func TestRefusingServiceShowsTheStartOfItsProblem(t *testing.T) {
	inWorld(t, 0, 1, func(t *testing.T, w *world) {
		w.status.Services = []core.ServiceStatus{{ID: "shop", State: "stopped", Refusing: true, Problem: "exited with status 1"}}
		began := w.described().Problems[0].Since
		w.pass(5)
		w.status.Services[0].Since = time.Now()
		if got := w.show(api.Screen{Service: "shop"}).Service.Since; !got.Equal(began) {
			t.Errorf("refusing since %v, want %v", got, began)
		}
	})
}

func TestDevicePoolShowsGroups(t *testing.T) {
	inWorld(t, 1, 2, func(t *testing.T, w *world) {
		w.status.Pools[0].Moves = &core.MovesStatus{Connections: 200,
			Nodes:    []core.NodeLoad{{ID: "n0", Open: 126, Share: 100, Groups: 2}, {ID: "n1", Open: 74, Share: 100, Groups: 9}},
			Largest:  []core.GroupLoad{{Keys: []string{"acme"}, Node: "n0", Connections: 120}, {Keys: []string{"a", "b"}, Node: "n1", Connections: 9}, {Slot: 7, Node: "n0", Connections: 6}},
			Progress: []core.MoveProgress{{Left: 26, Total: 104}, {Node: "n1", Left: 74, Total: 74}}}
		v := w.look("p0")
		const want = "{200 11 0 0 The fullest node, n0, has 126 % of its share. [{acme false n0 120 false} {a + b true n1 9 false} {slot 7 true n0 6 false}] " +
			"[{Rebalancing: 26 of 104 connections left to move 0.75} {Draining n1: 74 of 74 connections left 0}]}"
		if got := fmt.Sprint(*v.Groups); got != want || v.Nodes[0].Open != 126 || v.Nodes[1].Share != 100 {
			t.Errorf("groups:\n got %s\nwant %s\nnodes %+v, want n0 with 126 open and n1 with a share of 100", got, want, v.Nodes)
		}
	})
}

func TestEventsOmitTheStartAndLogins(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.status.Started = time.Now()
		w.status.Version = "v1"
		add := func(level, message string, kind api.EventKind) {
			w.events = slices.Insert(w.events, 0, api.Event{Time: time.Now(), Level: level, Message: message, Tag: api.EventTag{Kind: kind}})
		}
		w.pass(3) // joining a cluster
		add("info", "listening", api.EventOrdinary)
		add("info", "proxy started; its event loops carry all client connections", api.EventServing)
		add("warn", "the key file is readable", api.EventOrdinary)
		add("info", "reloaded", api.EventRequested)
		w.pass(5)
		for range 100 {
			add("info", "web page login", api.EventRoutine)
		}
		var got []string
		for _, e := range w.look("").Events {
			got = append(got, e.Text)
		}
		if !slices.Equal(got, []string{"reloaded", "the key file is readable", "started Roost v1"}) {
			t.Errorf("events = %q, want only the reload, the warning and one line for the start", got)
		}
	})
}

func TestChartScales(t *testing.T) {
	for _, c := range []struct{ share, rate, floor, ceiling float64 }{{0.96, 0, 0.5, 1}, {0.5, 130, 0.5, 200}, {0.49, 500, 0, 500}, {1, 5001, 0.5, 10000}} {
		h := new(history).view(0, &api.Totals{CameHome: &core.CameHome{Share: c.share}, Rate: c.rate})
		if h.CameHomeFloor != c.floor || h.RateCeiling != c.ceiling {
			t.Errorf("share %v and rate %v give floor %v and ceiling %v, want %v and %v", c.share, c.rate, h.CameHomeFloor, h.RateCeiling, c.floor, c.ceiling)
		}
	}
}

func TestOverviewListsAServiceBehindAPoolOnce(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.status.Pools[0].Service = "p0"
		w.status.Services = []core.ServiceStatus{{ID: "p0", Address: ":81", State: "running", Instances: 1, Memory: 50 << 20}}
		w.pass(20, func() { w.serve(0, 0, 200, 1, time.Millisecond) })
		items := slices.DeleteFunc(w.show(api.Screen{Overview: true}).Items, func(i api.Item) bool { return i.Name != "p0" })
		if len(items) != 1 || items[0].Kind != api.KindService || items[0].Detail != ":81, 50 MiB" || items[0].Rate != 200 {
			t.Errorf("items = %+v, want one service with its memory and its pool's rate of 200", items)
		}
	})
}
