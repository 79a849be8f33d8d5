package proxy

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
)

// behaviour is the way in which a node treats one request.
type behaviour string

const (
	serves      behaviour = "serves"
	isDown      behaviour = "is down"
	isBusy      behaviour = "is busy"
	closedIdle  behaviour = "has closed its idle connection"
	restarts    behaviour = "restarts" // like closedIdle, and is down until the request has rested
	crashes     behaviour = "crashes"  // drops the request, and is down afterwards
	crashesWarm behaviour = "crashes, and has an idle connection"
	losesWorker behaviour = "loses a worker" // drops the request each time, and has an idle connection
)

// journey is the course of one request.
type journey struct {
	served   bool
	attempts int
	dropped  map[core.NodeRef]int
	met      map[behaviour]bool
	problem  string
}

// travel drives a GET as the engine does, through at most three rests.
func (s *site) travel(cookie string, nodes []behaviour) journey {
	j := journey{dropped: map[core.NodeRef]int{}, met: map[behaviour]bool{}}
	x := &s.x
	rests := 0
	for r := s.begin(cookie); j.attempts < 50; r = s.choose() {
		if r != core.NoObstacle {
			if !x.MayQueue(r) || rests == 3 {
				return j
			}
			x.Enqueued(r, s.now)
			s.now = s.now.Add(2 * time.Second) // holds expire
			rests++
			continue
		}
		j.attempts++
		node := x.Attempt.Node
		b := nodes[node]
		j.met[b] = true
		if len(j.dropped) == 2 {
			j.problem = "it was retried after two nodes had dropped it"
		}
		x.Reused = !x.Attempt.Fresh && b != crashes && b != isDown
		x.Sent = true
		step := core.StepRetry
		switch crashing := b == crashes || b == crashesWarm; {
		case b == isDown, crashing && j.dropped[node] > 0, b == restarts && !x.Reused && rests == 0:
			x.Sent = false
			step = x.End(core.StageConnect, core.FaultRefused, nil, s.now)
			if s.pool.Table.Policy.Owner != core.Shared {
				s.pool.Liveness.Dead[0] |= 1 << node // the balancers agree
				s.pool.Seal()
			}
		case crashing, b == losesWorker, x.Reused && (b == closedIdle || b == restarts):
			j.dropped[node]++
			step = x.End(core.StageHead, core.FaultReset, nil, s.now)
		case b == isBusy:
			if action, _ := s.respond(lines("HTTP/1.1 503 Busy", "Retry-After: 1", "Content-Length: 0")); action != Retry {
				step = x.End(core.StageDone, core.NoFault, nil, s.now)
			}
		default:
			j.served = true
			step = x.End(core.StageDone, core.NoFault, nil, s.now)
		}
		if step != core.StepRetry {
			return j
		}
	}
	j.problem = "it was retried without end"
	return j
}

func TestRetriesOverAllBehavioursOfFourNodes(t *testing.T) {
	all := []behaviour{serves, isDown, isBusy, closedIdle, restarts, crashes, crashesWarm, losesWorker}
	for name, kind := range map[string]struct {
		keeps  core.Keeps
		cookie string
		owner  bool
	}{
		"cache":         {core.KeepsCache, "k", false},
		"no key":        {core.KeepsCache, "", false},
		"sessions":      {core.KeepsSessions, "k", false},
		"conversations": {core.KeepsConversations, "k", false},
		"owners":        {core.KeepsCache, "k", true},
	} {
		for _, queue := range []int{0, 1} {
			t.Run(fmt.Sprintf("%s, queue of %d", name, queue), func(t *testing.T) {
				s := newSiteOf(t, core.MissingBalance, "a", "b", "c", "d")
				p := s.pool
				p.RecentlyUp = true
				p.Settings.Keeps = kind.keeps
				p.Settings.MaxTries = core.MaxTries
				p.Settings.QueueLen = queue
				if kind.keeps == core.KeepsCache {
					p.Settings.Remember = 0
					keymemory.Configure(p.Live, 0, false, noon)
				}
				if kind.owner {
					p.Table.Policy.Owner = core.Available
				}
				for i := range 8 * 8 * 8 * 8 {
					nodes := []behaviour{all[i&7], all[i>>3&7], all[i>>6&7], all[i>>9]}
					s.now = s.now.Add(time.Minute) // backoffs and refusals expire
					p.Liveness = &core.Liveness{Dead: []uint64{0}}
					p.Seal()
					p.Live.Budget.Tenths.Store(0)
					j := s.travel(kind.cookie, nodes)
					// These behaviours do no harm, and cost no try in a pool that waits.
					harmless := !j.met[isBusy] && !j.met[crashes] && !j.met[crashesWarm] && !j.met[losesWorker]
					canServe := slices.ContainsFunc(nodes, func(b behaviour) bool { return b != isDown })
					switch {
					case j.problem != "":
					case int(s.x.Record.Tries) != j.attempts:
						j.problem = fmt.Sprintf("its record has %d attempts", s.x.Record.Tries)
					case !j.served && harmless && canServe && queue > 0 && !kind.owner:
						j.problem = "it failed without need"
					}
					if j.problem != "" {
						t.Fatalf("nodes %q: %s; journey: %+v", nodes, j.problem, j)
					}
				}
			})
		}
	}
}

func TestDropIsRememberedAcrossRosters(t *testing.T) {
	w := newWorld(t)
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	for i, want := range []core.Step{core.StepRetry, core.StepRetry, core.StepFail} { // n1 twice, then the new node
		w.x.Reused = i == 0
		w.x.Sent = true
		if step := w.x.End(core.StageHead, core.FaultReset, nil, noon); step != want {
			t.Fatalf("End of attempt %d = %v, want %v", i+1, step, want)
		}
		if i == 0 {
			w.x.Refresh(w.next())
		}
		w.x.Choose(1, noon)
	}
}

func TestRequestThatTheOnlyNodeDroppedWaitsOnlyIfThatNodeIsOut(t *testing.T) {
	for _, out := range []bool{false, true} {
		w := newWorld(t)
		p := &w.snap.Pools[0]
		p.RecentlyUp = true
		p.Settings.QueueLen = 1
		w.request(lines("GET / HTTP/1.1", "Host: h"))
		if out {
			p.Nodes[0].EffectiveWeight = 0
			p.Seal()
		}
		w.x.Sent = true
		w.x.End(core.StageHead, core.FaultReset, nil, noon)
		if r := w.x.Choose(1, noon); w.x.MayQueue(r) != out {
			t.Errorf("node out of service = %t: MayQueue(%v) = %t, want %t", out, r, !out, out)
		}
	}
}
