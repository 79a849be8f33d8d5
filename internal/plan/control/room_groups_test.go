package control

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
)

// roomsCensus returns a census of 64 rooms with eight connections each.
func roomsCensus() Counted {
	slots := make([]uint32, 4096)
	for i := 0; i < len(slots); i += 64 {
		slots[i] = 8
	}
	return Counted{[]core.Census{{Pool: "fn", Slots: slots, Ranges: rangesOf(slots)}}}
}

func (s *stage) openRooms() {
	s.do(roomsCensus())
	s.run(time.Second)
}

// rangesCensus returns a census with n fine ranges.
func rangesCensus(n core.KeyHash) Counted {
	c := core.Census{Pool: "fn"}
	for i := range n {
		c.Ranges = append(c.Ranges, core.FineRange(i<<50))
	}
	return Counted{[]core.Census{c}}
}

func TestLargerCountsAreSentLessOftenAndOnlyWhenTheyChange(t *testing.T) {
	for pause, census := range map[time.Duration]Counted{245 * time.Millisecond: roomsCensus(), 325 * time.Millisecond: rangesCensus(10_000)} {
		s := ledBy(t, "p", roomsConfig("a"))
		s.do(census)
		s.now = s.now.Add(pause)
		s.do(Counted{})
		s.want(fmt.Sprint("messages within ", pause), len(allSent[Groups](s)), 1)
		s.run(2 * time.Second)
		s.want("messages later", len(allSent[Groups](s)), 2)
		s.want("last message", lastSent[Groups](s), Groups{})
	}
}

func TestStandaloneBalancerSendsNoCounts(t *testing.T) {
	s := standalone(t, cacheConfig("a"))
	s.openRooms()
	s.want("messages", s.sent, "[]")
}

func TestMemoryIsReportedOnlyWhileHTTPChecksMeasureIt(t *testing.T) {
	byHTTP := func(p *core.Pool) { p.Health.Kind = core.HealthHTTP }
	for name, next := range map[string]*core.Config{"TCP checks": roomsConfig("ab"), "the node's removal": roomsConfig("b", byHTTP)} {
		s := ledBy(t, "p", roomsConfig("ab", byHTTP))
		s.check("a", core.ProbeResult{OK: true, Memory: 0.9})
		s.run(time.Second)
		s.want("memory", lastSent[Groups](s).Memory, "[{fn a 0.9}]")
		s.wantLogged("short of memory", 0) // there are no groups
		s.do(Configured{next})
		s.run(time.Second)
		s.want("memory after "+name, lastSent[Groups](s).Memory, "[]")
	}
}

func TestFewRangesAreSentCoarselyAndClaimNoMoveRate(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("a"))
	s.do(rangesCensus(10))
	s.run(time.Second)
	s.want("fine ranges are sent", lastSent[Groups](s).Pools[0].Ranges.HasFine(), false)
	s.want("rate without connections", int(s.pool().Pace.Rate), 200)
}

func TestMemoryOfNodesThatAreLeftToPeersIsNotReported(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("abcdef", func(p *core.Pool) { p.Health.Kind = core.HealthHTTP }))
	s.check("abcdef", core.ProbeResult{OK: true, Memory: 0.5})
	s.meet("p, q, r, s, t")
	s.run(settledAfter)
	s.want("nodes with a memory report", len(lastSent[Groups](s).Memory), len(s.targets))
	s.check(string(s.targets[0].Node), core.ProbeResult{OK: true, Memory: 0.6})
	s.run(time.Second)
	s.want("memory after a change in the idle pool", lastSent[Groups](s).Memory[0].Used, 0.6)
}

// rangesOf returns all coarse ranges of the slots that have connections.
func rangesOf(slots []uint32) (ranges core.KeyRanges) {
	const all = 1 << core.CoarseRangeBits
	for r := range all {
		if slots[r*len(slots)/all] > 0 {
			ranges = append(ranges, core.KeyRange(r)<<(core.FineRangeBits-core.CoarseRangeBits))
		}
	}
	return ranges
}
