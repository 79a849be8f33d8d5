//go:build linux

package engine

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const deviceHello = "GET /k HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"

// stormLoop has two nodes, of which the first owns all keys.
type stormLoop struct {
	*testLoop
	dials map[string][]time.Time
}

func newStormLoop(t *testing.T, change func(*setup), moves core.MoveSettings) stormLoop {
	s := stormLoop{newTestLoop(t, change, oneNode, otherNode), map[string][]time.Time{}}
	s.changePool(func(p *core.PoolView) {
		p.Table.Policy.Owner = core.Available
		p.Table.Policy.HoldFor = 3 * time.Second
		p.Settings.Moves, p.Pace.Rate, p.Settings.HeadTimeout = moves, int32(moves.Rate), time.Minute
	})
	dial := s.kernel.onDial
	s.kernel.onDial = func(addr string) *fakeFD {
		s.dials[addr] = append(s.dials[addr], s.kernel.now)
		return dial(addr)
	}
	return s
}

// inStorms runs f with raw connections, and with upgrades. A rate of 0 is no limit.
func inStorms(t *testing.T, rate int, f func(*testing.T, stormLoop)) {
	for name, change := range map[string]func(*setup){"upgrade": nil, "raw": serveTCP} {
		t.Run(name, func(t *testing.T) {
			s := newStormLoop(t, change, core.MoveSettings{Rate: rate, LimitsNew: rate > 0})
			f(t, s)
			if s.end(); s.throttled() != 0 || len(s.loop.throttle.backlogs) != 0 || s.loop.parkedTunnels != 0 {
				t.Errorf("after the end: %d throttled, %d backlogs, %d parked tunnels; want none", s.throttled(), len(s.loop.throttle.backlogs), s.loop.parkedTunnels)
			}
		})
	}
}

func (s stormLoop) throttled() int { return int(s.snap.Load().Pools[0].Live.Throttled.Load()) }

func (s stormLoop) ownerDies() {
	s.changePool(func(p *core.PoolView) { p.Liveness = &core.Liveness{Rev: 1, Dead: []uint64{1}} })
}

func busiestSecond(times []time.Time) (most int) {
	for i, from := range times {
		n, _ := slices.BinarySearchFunc(times[i:], from.Add(time.Second), time.Time.Compare)
		most = max(most, n)
	}
	return most
}

func TestStormIsAdmittedAtMoveRate(t *testing.T) {
	t.Parallel()
	for _, rate := range []int{1, 7, 40, 500} {
		inStorms(t, rate, func(t *testing.T, s stormLoop) {
			s.clients(3*rate, deviceHello)
			s.run(4*time.Second, nil)
			at := s.dials[oneNode]
			most := busiestSecond(at)
			took := at[len(at)-1].Sub(at[0])
			if len(at) != 3*rate || most*10 > rate*11 || took > 3050*time.Millisecond {
				t.Errorf("rate %d: %d dials in %v, up to %d per second; want %d within 3.05 s, at most 10%% over the rate", rate, len(at), took, most, 3*rate)
			}
			t.Logf("rate %d: %d in %v, at most %d in a second", rate, len(at), took, most)
		})
	}
}

func TestStormKeepsOrderAndDropsDisconnectedClients(t *testing.T) {
	inStorms(t, 1, func(t *testing.T, s stormLoop) {
		var all []*fakeFD
		for i := range 7 {
			all = append(all, s.clients(1, strings.Replace(deviceHello, "/k", fmt.Sprint("/", i), 1))...)
		}
		before := s.throttled()
		all[3].receiveReset()
		if s.conn(all[4]).tunnel == nil {
			all[4].receiveEOF()
		} else { // a raw client that has sent something would stay
			all[4].receiveReset()
		}
		if s.turns(1); s.throttled() != before-2 {
			t.Errorf("%d clients are throttled after two disconnected, want %d", s.throttled(), before-2)
		}
		s.run(4200*time.Millisecond, nil)
		for i, want := range "01256" {
			if got := s.node(i).out; rune(got[5]) != want {
				t.Errorf("node connection %d received %q, want GET /%c", i, got, want)
			}
		}
		s.clients(3, deviceHello) // these still wait when the loop ends
	})
}

func TestRateDeliversTheDataOfClientsThatCloseAtOnce(t *testing.T) {
	const connect, publish = "\x10\x0d\x00\x04MQTT\x04\x02\x00\x3c\x00\x01a", "\x30\x04\x00\x01t7"
	for first, delivered := range map[string]bool{"meter 7\n": true, connect + publish: true, connect: false} {
		s := newStormLoop(t, serveTCP, core.MoveSettings{Rate: 1, LimitsNew: true})
		s.clients(1, first)
		s.clients(1, first)[0].receiveEOF()
		s.run(1500*time.Millisecond, nil)
		if got := len(s.dialled) == 2 && string(s.node(1).out) == first; got != delivered {
			t.Errorf("client sent %q and closed: delivered %v after %d dials, want %v", first, got, len(s.dialled), delivered)
		}
		s.end()
	}
}

func TestStormClosesTimedOutClientsWithoutReply(t *testing.T) {
	inStorms(t, 2, func(t *testing.T, s stormLoop) {
		all := s.clients(30, deviceHello)
		if s.run(maxThrottleWait-300*time.Millisecond, nil); len(s.records) != 0 {
			t.Fatalf("a client ended before maxThrottleWait, want none: %+v", s.last())
		}
		s.run(400*time.Millisecond, nil)
		if r := s.last(); len(s.records)+len(s.dialled) != 30 || r.Reason != "rate_limited" || r.Queued < int64(maxThrottleWait) || r.Tries != 0 {
			t.Errorf("%d clients closed and %d dialed, last record %+v; want 30 in all, and rate_limited after %v with 0 tries", len(s.records), len(s.dialled), r, maxThrottleWait)
		}
		if slices.ContainsFunc(all, func(c *fakeFD) bool { return len(c.out) > 0 }) || s.live().ConnectFail.Load() != 0 {
			t.Error("a timed-out client received a reply or counted as a connect failure, want neither")
		}
	})
}

func TestStormUsesOwnerAtTimeOfAdmission(t *testing.T) {
	inStorms(t, 20, func(t *testing.T, s stormLoop) {
		s.clients(60, deviceHello)
		before := len(s.dialled)
		s.ownerDies()
		s.run(4*time.Second, nil)
		if at := s.dials[otherNode]; len(s.dials[oneNode]) != before || len(at) < 60-before || busiestSecond(at) > 22 {
			t.Errorf("%d dials to the old owner and %d to its successor, up to %d per second; want %d, at least %d, and at most 22",
				len(s.dials[oneNode]), len(at), busiestSecond(at), before, 60-before)
		}
	})
}

func TestStormThrottleSkipsRequestsAndUnthrottledPools(t *testing.T) {
	for first, limits := range map[string]bool{getRequest: true, deviceHello: false} {
		s := newStormLoop(t, nil, core.MoveSettings{Rate: 1, LimitsNew: limits})
		if s.clients(20, first); len(s.dialled) != 20 {
			t.Errorf("20 clients sending %q caused %d dials, want 20 without throttling", first, len(s.dialled))
		}
	}
}

func TestStormOfThousandsWaitsForTheSuccessor(t *testing.T) {
	t.Parallel()
	inStorms(t, 0, func(t *testing.T, s stormLoop) {
		s.live().BackoffUntil.Store(never)
		s.clients(3000, deviceHello)
		s.ownerDies()
		if s.run(time.Second, nil); len(s.dials[otherNode]) != 3000 {
			t.Errorf("%d dials to the successor, want 3000", len(s.dials[otherNode]))
		}
	})
}

func TestStormLeavesUnresponsiveOwnerOnceUnhealthy(t *testing.T) {
	inStorms(t, 0, func(t *testing.T, s stormLoop) {
		s.dialsHang = true
		s.clients(200, deviceHello)
		s.dialsHang = false
		s.ownerDies()
		if s.run(2*evictEvery, nil); len(s.dials[otherNode]) != 200 || len(s.records) != 0 {
			t.Errorf("%d dials to the successor and %d ended connections, want 200 and 0", len(s.dials[otherNode]), len(s.records))
		}
	})
}

func TestStormSharesOnePaceBetweenLoops(t *testing.T) {
	var next mono.Atomic
	var taken atomic.Int64
	var loops sync.WaitGroup
	for range 4 {
		loops.Go(func() {
			for now := range int64(10_000) {
				for newPacer(&next, 1000).take(mono.Time(int64(now) * 100_000)) {
					taken.Add(1)
				}
			}
		})
	}
	if loops.Wait(); taken.Load() < 1000 || taken.Load() > 1100 {
		t.Errorf("four loops admitted %d clients in a second, want 1000 to 1100", taken.Load())
	}
}
