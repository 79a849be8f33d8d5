package control

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
	"roost/internal/machine/idle"
	"roost/internal/plan/catchup"
	"roost/internal/plan/tables/preview"
)

// stage runs one balancer in virtual time, and records its output. Unlike in a testCluster, the test plays the
// peers, so they can be slow, outdated or of another release. The balancer is "me", its peers are k, p, q and so on,
// and nodes are a, b and c.
type stage struct {
	*Loop
	t         *testing.T
	self      core.Member
	now       mono.Time
	offset    mono.Offset
	condition Condition

	snapshot  atomic.Pointer[core.Snapshot]
	disk      disk
	seats     []Seat
	sent      []any // to the peers
	wants     map[catchup.Kind][]catchup.Want
	proposals []Propose
	announced [][]core.Announcer
	targets   []core.Target
	rebuilds  int // each sets the targets
	probedNow []core.NodeID
	awaited   []core.NodeID // those of probedNow for which clients wait
	log       bytes.Buffer
}

func newStage(t *testing.T, o Origin) *stage {
	s := &stage{t: t, self: o.Self, now: mono.Time(time.Hour), wants: map[catchup.Kind][]catchup.Want{}}
	s.disk.keep(o.Manifest, o.Tables)
	s.Loop = New(Options{
		Origin:       o,
		Snapshot:     &s.snapshot,
		Log:          slog.New(slog.NewTextHandler(&s.log, nil)),
		Clock:        func() (mono.Time, mono.Offset) { return s.now, s.offset },
		Condition:    func() Condition { return s.condition },
		Keep:         s.disk.keep,
		SeatChanged:  func(seat Seat) { s.seats = append(s.seats, seat) },
		PublishTopic: func(message any) { s.sent = append(s.sent, message) },
		SetMissing:   func(kind catchup.Kind, wants []catchup.Want) { s.wants[kind] = wants },
		Propose:      func(m *core.Manifest, tables []*core.Table) { s.proposals = append(s.proposals, Propose{m, tables}) },
		Announced:    func(by []core.Announcer) { s.announced = append(s.announced, by) },
		Targets: func(targets []core.Target) {
			s.targets = targets
			s.rebuilds = s.rebuilds + 1
		},
		ProbeNow: func(_ core.PoolID, id core.NodeID, awaited bool) {
			s.probedNow = append(s.probedNow, id)
			if awaited {
				s.awaited = append(s.awaited, id)
			}
		},
	})
	return s
}

// standalone returns a balancer without gossip, whose nodes have passed their checks.
func standalone(t *testing.T, cfg *core.Config) *stage {
	s := newStage(t, newOrigin(1))
	s.do(Configured{cfg})
	s.passChecks()
	return s
}

// poolChange modifies the pool of a test's configuration.
type poolChange = func(*core.Pool)

// roomsConfig is fleetConfig with owners, and with changes to its pool.
func roomsConfig(nodes string, changes ...poolChange) *core.Config {
	cfg := fleetConfig(core.Available, nodes)
	for _, change := range changes {
		if change != nil {
			change(&cfg.Pools[0])
		}
	}
	return cfg
}

// cacheConfig is like roomsConfig, without owners and moves.
func cacheConfig(nodes string, changes ...poolChange) *core.Config {
	shared := func(p *core.Pool) {
		p.Intent.Policy.Owner = core.Shared
		p.Settings.Moves = core.MoveSettings{}
	}
	return roomsConfig(nodes, append([]poolChange{shared}, changes...)...)
}

func noPools() *core.Config { return &core.Config{Cluster: "test"} }

func withOwners(p *core.Pool)       { p.Intent.Policy.Owner = core.Available }
func withStrictOwners(p *core.Pool) { p.Intent.Policy.Owner = core.Strict }
func withoutChecks(p *core.Pool)    { p.Health.Kind = core.HealthNone }
func asAnnounced(p *core.Pool)      { p.Announced = true }

// nodesOf returns a node for each letter, as in fleetConfig.
func nodesOf(letters string) []core.Node { return cacheConfig(letters).Pools[0].Intent.Nodes }

func listingOf(kind, nodes string) core.Listing {
	return core.Listing{Source: core.Source{Kind: kind}, Pool: "fn", Nodes: nodesOf(nodes)}
}

func editsOf(e core.PoolEdits) Edited {
	return Edited{&core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": e}}}
}

func (s *stage) do(events ...Event) {
	s.t.Helper()
	for _, e := range events {
		if err := s.Step(e); err != nil {
			s.t.Fatalf("Step(%T) = %v, want nil", e, err)
		}
	}
}

// run advances the time. As in an idle process, all ticks but the first are left out while the world is quiet.
func (s *stage) run(d time.Duration) {
	for i := range d / tickEvery {
		s.now = s.now.Add(tickEvery)
		if i == 0 || s.World().QuietUntil() <= s.now {
			s.Tick()
		}
	}
}

// Results for stage.check.
var (
	checkPasses    = core.ProbeResult{OK: true}
	checkIsRefused = core.ProbeResult{MachineAnswered: true, Reason: "refused"}
	checkTimesOut  = core.ProbeResult{Reason: "timeout", Failure: core.CheckTimeout}
	checkGets404   = core.ProbeResult{MachineAnswered: true, Connected: true, Reason: "status 404", Failure: core.CheckNotFound}
)

// check delivers a result for the node of each letter, and waits for the snapshot.
func (s *stage) check(nodes string, r core.ProbeResult) {
	for _, id := range nodes {
		s.deliverCheck(core.NodeID(id), r)
	}
	s.run(3 * tickEvery)
}

func (s *stage) deliverCheck(id core.NodeID, r core.ProbeResult) {
	r.Pool, r.Node, r.Addr = "fn", id, s.node(id).Addr
	s.do(Probed{r})
}

func (s *stage) passChecks() {
	for _, target := range s.targets {
		s.do(Probed{core.ProbeResult{Pool: target.Pool, Node: target.Node, Addr: target.Addr, OK: true}})
	}
	s.run(3 * tickEvery)
}

func (s *stage) pool() *core.PoolView { return s.snapshot.Load().Pool("fn") }

func (s *stage) poolStatus() core.PoolStatus { return s.Status().Pools[0] }

func (s *stage) node(id core.NodeID) *core.NodeView {
	s.t.Helper()
	i := slices.IndexFunc(s.pool().Nodes, func(n core.NodeView) bool { return n.ID == id })
	if i < 0 {
		s.t.Fatalf("the snapshot has no node %s", id)
	}
	return &s.pool().Nodes[i]
}

// tableNodes returns the names of the nodes that have a weight in the published table.
func (s *stage) tableNodes() string { return names(s.pool().Table) }

// want compares two values as fmt.Sprint formats them.
func (s *stage) want(subject string, got, want any) {
	s.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		s.t.Errorf("%s: got %v, want %v", subject, got, want)
	}
}

func (s *stage) wantLogged(text string, times int) {
	s.t.Helper()
	if got := strings.Count(s.log.String(), text); got != times {
		s.t.Errorf("the log has %q %d times, want %d:\n%s", text, got, times, &s.log)
	}
}

// allSent returns the messages of one type that the balancer has sent to its peers.
func allSent[T any](s *stage) (all []T) {
	for _, message := range s.sent {
		if m, ok := message.(T); ok {
			all = append(all, m)
		}
	}
	return all
}

func lastSent[T any](s *stage) (last T) {
	if all := allSent[T](s); all != nil {
		return all[len(all)-1]
	}
	return last
}

// fetchesFrom returns the peers from which the balancer wants a kind of state.
func (s *stage) fetchesFrom(kind catchup.Kind) (from []core.MemberID) {
	for _, want := range s.wants[kind] {
		from = append(from, want.From...)
	}
	return from
}

// silence lets the checks of some nodes time out every second, while the others pass theirs.
func (s *stage) silence(nodes string, d time.Duration) {
	for range d / time.Second {
		for _, n := range s.pool().Nodes {
			if strings.Contains(nodes, string(n.ID)) {
				s.deliverCheck(n.ID, checkTimesOut)
			} else {
				s.deliverCheck(n.ID, checkPasses)
			}
		}
		s.run(time.Second)
	}
}

// refuseRequest counts a request whose connection the node has refused.
func (s *stage) refuseRequest(id core.NodeID) {
	live := s.node(id).Live
	live.DialError.Store(&core.DialError{Text: "connection refused", NotListening: true, Rejected: true})
	live.Requests.Add(1)
	live.ConnectFail.Add(1)
	s.run(3 * tickEvery)
}

// respond counts ten responses of the node of each letter, for different keys and clients.
func (s *stage) respond(nodes string, result core.Result) {
	for _, id := range nodes {
		live := s.node(core.NodeID(id)).Live
		for client := range uint8(10) {
			live.Samples.Add(core.Sample{Key: keyload.Tag(live.Requests.Add(1)), Client: client, Result: result})
			if result == core.Failed {
				live.Errors.Add(1)
			}
		}
	}
	s.run(tickEvery)
}

// dead returns the nodes whose keys have failed over.
func (s *stage) dead() (ids []core.NodeID) {
	for i, n := range s.pool().Nodes {
		if s.pool().Liveness.IsDead(core.NodeRef(i)) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// isIdle reports whether the balancer could stop ticking.
func (s *stage) isIdle() bool { return s.World().QuietUntil() > s.now.Add(idle.Period) }

// try previews a change.
func (s *stage) try(change core.Change) *preview.Draft {
	s.t.Helper()
	trial, err := s.World().fork(s.now, change).try()
	if err != nil {
		s.t.Fatalf("preview of %+v = %v, want nil", change, err)
	}
	return trial
}
