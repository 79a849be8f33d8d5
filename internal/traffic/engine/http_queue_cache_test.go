package engine

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

// fullCaches returns 16 loops in front of two caches with some slots each. Paths that begin with /b have their home
// on the second cache. A response takes 10 ms at home, and away on the other cache.
func fullCaches(t *testing.T, slots int, away time.Duration) (*testLoop, *core.PoolView) {
	s := newTestLoops(t, 16, func(set *setup) {
		set.pool.MaxInFlight = slots
		set.pool.QueueLen = 8
		set.pool.QueueTimeout = 5 * time.Second
	}, oneNode, "192.0.2.12:80")
	p := &s.snap.Load().Pools[0]
	for _, path := range []string{"/b1", "/b2"} {
		slices.Reverse(p.Table.Row(p.Table.SlotOf(p.Table.Hash.Sum([]byte(path))))[:2])
	}
	p.Live.HomeTime.Store(int64(10 * time.Millisecond))
	p.Live.AwayTime.Store(int64(away))
	return s, p
}

// respondTo responds to the request for a path, and returns the paths of the requests that are then at the nodes.
func (s *testLoop) respondTo(path string) (paths []string) {
	for _, n := range s.dialled {
		if strings.HasPrefix(string(n.out), "GET "+path+" ") {
			n.takeOutput(1 << 20)
			n.receive([]byte(noContent))
			break
		}
	}
	s.settle()
	for _, n := range s.dialled {
		if len(n.out) > 0 {
			paths = append(paths, strings.Fields(string(n.out))[1])
		}
	}
	slices.Sort(paths)
	return paths
}

// getAll sends a request for each path, a millisecond apart and on different loops.
func (s *testLoop) getAll(paths ...string) (clients []*fakeFD) {
	for i, path := range paths {
		s.kernel.now = s.kernel.now.Add(time.Millisecond)
		clients = append(clients, s.getOn(i%16, path))
		s.settle()
	}
	return clients
}

func wantAtNodes(t *testing.T, when string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("%s, the nodes have %v, want %v", when, got, want)
	}
}

func TestFreeSlotGoesToARequestThatIsAtHomeThere(t *testing.T) {
	s, _ := fullCaches(t, 1, 10*time.Millisecond)
	s.getAll("/a1", "/b1", "/a2", "/b2")
	wantAtNodes(t, "when the second cache is free", s.respondTo("/b1"), "/a1", "/b2")
	wantAtNodes(t, "when no request of its own waits", s.respondTo("/b2"), "/a1", "/a2")
}

func TestHeadStartAtHomeIsBounded(t *testing.T) {
	s, _ := fullCaches(t, 1, time.Hour)
	s.getAll("/a1", "/b1", "/a2")
	s.kernel.now = s.kernel.now.Add(2600 * time.Millisecond)
	s.getAll("/b2")
	wantAtNodes(t, "after half of the timeout", s.respondTo("/b1"), "/a1", "/a2")
}

func TestRequestWaitsForItsHomeAsLongAsAMissCosts(t *testing.T) {
	s, _ := fullCaches(t, 1, 110*time.Millisecond)
	wantAtNodes(t, "at first", s.respondTo(""))
	s.getAll("/a1", "/a2", "/b1")
	wantAtNodes(t, "while the request is patient", s.respondTo("/b1"), "/a1")
	s.kernel.now = s.kernel.now.Add(400 * time.Millisecond)
	wantAtNodes(t, "after three times the cost", s.respondTo(""), "/a1", "/a2")
}

func TestDominantKeyGoesLastAndIsRefusedFirst(t *testing.T) {
	s, p := fullCaches(t, 2, 0)
	flood := s.getAll(slices.Repeat([]string{"/big"}, 12)...)
	s.getAll("/small")
	if got := string(flood[11].out); !strings.Contains(got, "pool_full") || len(flood[10].out) > 0 || p.Live.Waiting.Load() != 8 {
		t.Fatalf("the newest request of the flood got %q, and %d wait; want it alone refused, and 8", got, p.Live.Waiting.Load())
	}
	wantAtNodes(t, "when a slot is free", s.respondTo("/big"), "/big", "/big", "/big", "/small")
	wantAtNodes(t, "when no other key waits", s.respondTo("/small"), "/big", "/big", "/big", "/big")
	if got := core.KeyHash(p.Live.Dominant.Load()); got != p.Table.Hash.Sum([]byte("/big")) {
		t.Errorf("Dominant = %x, want the hash of /big", got)
	}
}

func TestLoneKeyIsNotReportedAsDominant(t *testing.T) {
	s, p := fullCaches(t, 2, 0)
	s.getAll(slices.Repeat([]string{"/big"}, 14)...)
	if s.respondTo("/big"); p.Live.DominantAt.Load() != 0 {
		t.Error("a key that harms no other key was recorded as dominant")
	}
}

func TestNewestRequestGoesFirstWhileClientsGiveUpAtTheNodes(t *testing.T) {
	s, p := fullCaches(t, 1, 0)
	p.Live.Wasted.Store(1e6) // from an earlier overload
	clients := s.getAll("/a0", "/a1", "/a2", "/a3", "/a4")
	p.Live.Wasted.Add(90_000)
	wantAtNodes(t, "below a tenth of wasted requests", s.respondTo("/a0"), "/a1", "/a2")
	l := s.loop.engine.loops[2]
	l.forceAbort(l.slab.find(clients[2].token))
	p.Nodes[0].Live.BackoffUntil.Store(math.MaxInt64) // leaves one slot
	if got := s.respondTo("/a1"); !slices.Contains(got, "/a4") || slices.Contains(got, "/a3") {
		t.Errorf("with %d millionths wasted, the nodes have %v, want /a4 and not /a3", p.Live.Wasted.Load(), got)
	}
}

// limitedCaches is like fullCaches, with max_nodes: 1.
func limitedCaches(t *testing.T, slots int) (*testLoop, *core.PoolView) {
	s, p := fullCaches(t, slots, 0)
	p.Settings.MaxNodes = 1
	return s, p
}

func TestKeyAtMaxNodesWaitsForItsOwnNodeAndDelaysNoOther(t *testing.T) {
	s, _ := limitedCaches(t, 1)
	s.getAll("/a1", "/a2", "/a3", "/b1", "/b2")
	wantAtNodes(t, "when the second cache is free", s.respondTo("/b1"), "/a1", "/b2")
	s.kernel.now = s.kernel.now.Add(4 * time.Second)
	wantAtNodes(t, "long after, beside an idle cache", s.respondTo("/b2"), "/a1")
	wantAtNodes(t, "when its own cache is free", s.respondTo("/a1"), "/a2")
}

func TestKeyThatFillsItsOwnNodesGoesLastAndIsRefusedFirst(t *testing.T) {
	s, p := limitedCaches(t, 2)
	s.getAll("/b1", "/b2") // so that the flood has only half of the pool's requests
	flood := s.getAll(slices.Repeat([]string{"/big"}, 10)...)
	s.getAll("/small")
	if got := string(flood[9].out); !strings.Contains(got, "pool_full") || p.Live.Waiting.Load() != 8 {
		t.Fatalf("the newest request of the flood got %q, and %d wait; want it refused, and 8", got, p.Live.Waiting.Load())
	}
	wantAtNodes(t, "when a slot is free", s.respondTo("/big"), "/b1", "/b2", "/big", "/small")
}

func TestWaitingKeyTakesTheStandInOfItsNode(t *testing.T) {
	s, p := limitedCaches(t, 1)
	s.getAll("/a1", "/a2")
	p.Nodes[0].Live.BackoffUntil.Store(math.MaxInt64)
	s.kernel.now = s.kernel.now.Add(queueCheckEvery)
	wantAtNodes(t, "after its node has failed", s.respondTo(""), "/a1", "/a2")
}

func TestFloodOfOneKeyLeavesRoomForKeysOnOtherNodes(t *testing.T) {
	for _, noSpread := range []bool{false, true} {
		s, p := limitedCaches(t, 2)
		p.Settings.NoSpread = noSpread
		flood := s.getAll(slices.Repeat([]string{"/big"}, 10)...)
		others := s.getAll("/b1", "/b1")
		wantAtNodes(t, "beside a full queue", s.respondTo(""), "/b1", "/b1", "/big", "/big")
		if got := flood[9].out; len(got) > 0 {
			t.Errorf("the newest request of the flood got %q although the other key had room, want it to wait", got)
		}
		others = append(others, s.getAll("/b1")...)
		if got := string(flood[9].out); !strings.Contains(got, "pool_full") || len(others[2].out) > 0 {
			t.Errorf("the flood got %q and the other key's third request %q, want a refusal and a wait", got, others[2].out)
		}
	}
}
