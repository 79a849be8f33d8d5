package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/admin"
	"roost/internal/admin/api"
	"roost/internal/admin/view"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
	"roost/internal/testkit/waittest"
	"roost/internal/traffic/observe/hitrate"
	"roost/internal/traffic/pick"
)

// largePool is a balancer whose requests need no sockets. Its table, tracker, view and admin listener are the real ones.
type largePool struct {
	snapshot   atomic.Pointer[core.Snapshot]
	served     atomic.Uint64
	tracker    *hitrate.Tracker
	input      place.Input
	url, token string
}

func startLargePool(t *testing.T, nodes int) *largePool {
	l := &largePool{tracker: hitrate.New(), input: place.Input{Pool: "web", Hash: place.HashFor("test"), Policy: core.Policy{Homes: 3, WalkFloor: 4}}}
	for i := range nodes {
		id := fmt.Sprintf("node-%04d", i)
		l.input.Nodes = append(l.input.Nodes, core.Node{ID: core.NodeID(id), Addr: id + ":80", Weight: core.WeightOne})
	}
	table, err := place.Build(nil, l.input)
	if err != nil {
		t.Fatal(err)
	}
	pool := core.PoolView{ID: "web", Live: new(core.PoolLive), Table: table}
	for _, n := range table.Roster {
		pool.Nodes = append(pool.Nodes, core.NodeView{ID: n.ID, EffectiveWeight: n.Weight, Health: core.Healthy, Live: new(core.Live)})
	}
	pool.Seal()
	l.snapshot.Store(&core.Snapshot{Pools: []core.PoolView{pool}})

	file := filepath.Join(t.TempDir(), "admin.token")
	token, _, err := admin.OpenToken(file)
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var monitor *view.Monitor
	monitor = view.New(view.Options{Snapshot: &l.snapshot, Warm: l.tracker, Counters: l,
		Status: func() core.Status {
			s := l.status()
			s.Ready = true
			monitor.Describe(&s)
			return s
		},
		Settings: func() core.Admin { return core.Admin{} },
		Events:   func(int) []api.Event { return nil },
		Lookups:  func() []core.SourceStatus { return nil }})
	server := admin.New(admin.Options{Token: func() admin.Token { return token }, View: monitor.View, FollowView: monitor.Follow})
	ln := listenOn(t, "127.0.0.1:0")
	var wg sync.WaitGroup
	wg.Go(func() { monitor.Run(t.Context()) })
	wg.Go(func() { server.Serve(t.Context(), ln, admin.Access{Token: true}) })
	t.Cleanup(wg.Wait)
	l.url = "http://" + ln.Addr().String() + "/ui"
	l.token = strings.TrimSpace(string(text))
	return l
}

func (l *largePool) Outcomes(core.PoolID) core.Outcomes {
	return core.Outcomes{Served: l.served.Load()}
}
func (l *largePool) EachRoute(func(string, string, uint64, uint64)) {}
func (l *largePool) EachRefusal(func(string, string, uint64))       {}

func (l *largePool) status() core.Status {
	pool := core.PoolStatus{ID: "web"}
	for _, n := range l.snapshot.Load().Pools[0].Nodes {
		pool.Nodes = append(pool.Nodes, core.NodeStatus{ID: n.ID, Health: n.Health.String(), AdminState: n.AdminState.String(), Weight: 1, Effective: float64(min(n.EffectiveWeight, 1))})
	}
	members := core.MembersStatus{Self: "lb1", Leader: "lb1", Majority: true}
	for _, id := range []core.MemberID{"lb1", "lb2", "lb3"} {
		members.Members = append(members.Members, core.MemberStatus{ID: id, Roles: "balancer", Heard: true, Voter: true})
	}
	return core.Status{Members: members, Pools: []core.PoolStatus{pool}, Reload: core.ReloadStatus{OK: true}}
}

func (l *largePool) kill(node int) {
	pool := l.snapshot.Load().Pools[0]
	pool.Nodes = slices.Clone(pool.Nodes)
	pool.Nodes[node].EffectiveWeight = 0
	pool.Nodes[node].Health = core.Unhealthy
	pool.Seal()
	l.snapshot.Store(&core.Snapshot{Pools: []core.PoolView{pool}})
}

// round makes one request for each key.
func (l *largePool) round(keys int) {
	pool := &l.snapshot.Load().Pools[0]
	record := core.Record{Route: new(core.Route), Nanos: 1e6}
	for key := range keys {
		now := time.Now().UnixNano()
		record.Key = strconv.AppendInt(record.Key[:0], int64(key), 10)
		a, _ := pick.Begin(pool, &core.Key{Hash: l.input.Hash.Sum(record.Key)}, new(pick.Request), 0, mono.Time(now))
		pick.Release(&a)
		l.tracker.Observe(&a, &record, rand.Uint64(), mono.Time(now))
		pool.Nodes[a.Node].Live.Requests.Add(1)
		l.served.Add(1)
	}
}

func TestThePageShowsAMillionKeysOnAThousandNodes(t *testing.T) {
	const nodes, keys, doomed = 1000, 1_000_000, 450
	l := startLargePool(t, nodes)
	p := startChromium(t).newPage(t).open(l.url)
	p.paste(l.token)
	p.press("Enter")
	p.awaitText("#states", "^1,000 healthy$")
	p.awaitText("#scope", "lb1 only")
	p.awaitText("#balancers", "lb3")
	// These requests are faster than any network, so the tracker may drop part of a round.
	roundsUntil := func(id, pattern string) {
		waittest.Until(t, func() (mismatch string) {
			l.round(keys)
			p.eval(fmt.Sprintf(`(text => /%s/.test(text) ? "" : %q + text)(document.getElementById(%q).textContent)`, pattern, "#"+id+" does not match "+pattern+": ", id), &mismatch)
			return mismatch
		})
	}
	roundsUntil("unit", `^about (9\d0|1,[01]\d0),000 keys; a bar is a node`)
	l.kill(doomed)
	roundsUntil("headline", `node-0450 in pool web is unhealthy.*bout [\d,]+ keys moved`)
	roundsUntil("hero", `^about (99|100)`)
	p.awaitText("#nodes tr", `node-0450\s+unhealthy`)
	p.awaitColour("moved", true)
	p.awaitColour("error", true)
	p.checkLooks("large")

	p.find("0999")
	p.awaitText("dialog", `^node-0999\s+State\s+healthy`)
	p.press("Escape")
	states := map[string]string{}
	for _, n := range l.input.Nodes {
		states[string(n.ID)] = "healthy"
	}
	states["node-0450"] = "unhealthy"
	p.checkAccessibleStates(states)
}
