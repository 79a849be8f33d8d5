package keyload_test

import (
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
)

// pool is a pool with its meter.
type pool struct {
	core.PoolView
	meter keyload.Meter
}

func newPool(nodes int) *pool {
	return &pool{PoolView: core.PoolView{Live: &core.PoolLive{}, ActiveNodes: nodes}}
}

// start begins n requests of a key.
func (p *pool) start(k core.KeyHash, n int) (end func()) {
	counters := make([]*keyload.Counter, n)
	for i := range counters {
		counters[i], _ = p.Live.Keys.Add(keyload.Tag(k))
	}
	p.Live.InFlight.Add(int64(n))
	return func() {
		for _, c := range counters {
			c.Remove(keyload.Tag(k))
		}
		p.Live.InFlight.Add(-int64(n))
	}
}

// pass advances time by d, while the average node has nodeLoad requests in flight.
func (p *pool) pass(d time.Duration, nodeLoad float64) {
	for range d / keyload.SampleEvery {
		p.meter.Sample(&p.Live.Keys, keyload.Pool{Nodes: p.ActiveNodes, Busy: p.Live.InFlight.Load() > 0, Own: nodeLoad, All: nodeLoad, Balancers: 1})
	}
}

func (p *pool) homes(k core.KeyHash) int { return p.Live.Keys.Get(keyload.Tag(k)).Homes }

func TestCountsAreNeverTooHigh(t *testing.T) {
	for seed := range uint64(20) {
		p := newPool(2)
		rnd := rand.New(rand.NewPCG(seed, 1))
		keys := make([]core.KeyHash, 1+rnd.IntN(1000)) // up to four times as many as counters
		for i := range keys {
			keys[i] = core.KeyHash(rnd.Uint64())
		}
		open := map[core.KeyHash][]func(){}
		for step := range 5000 {
			k := keys[rnd.IntN(len(keys))]
			if n := len(open[k]); n > 0 && rnd.IntN(2) == 0 {
				open[k][n-1]()
				open[k] = open[k][:n-1]
			} else {
				open[k] = append(open[k], p.start(k, 1))
			}
			if got := p.Live.Keys.Get(keyload.Tag(k)).InFlight; got > len(open[k]) {
				t.Fatalf("seed %d: InFlight = %d, want at most the %d open requests", seed, got, len(open[k]))
			}
			if step%100 == 0 {
				p.pass(keyload.SampleEvery, 1)
			}
		}
		for k, ends := range open {
			for _, end := range ends {
				end()
			}
			if got := p.Live.Keys.Get(keyload.Tag(k)).InFlight; got != 0 {
				t.Fatalf("seed %d: InFlight after all requests ended = %d, want 0", seed, got)
			}
		}
	}
}

func TestSequentialKeysAreNotConcurrentBesideHotOnes(t *testing.T) {
	p := newPool(2)
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		p.start(core.KeyHash(rnd.Uint64()), 10)
		p.pass(keyload.SampleEvery, 10)
	}
	for range 300 {
		k := core.KeyHash(rnd.Uint64())
		for range 3 {
			if load := p.Live.Keys.Get(keyload.Tag(k)); load.Concurrent() {
				t.Fatalf("sequential key %x has the load %+v, want it not to be concurrent", k, load)
			}
			end := p.start(k, 1)
			p.pass(time.Second, 10)
			end()
		}
	}
}

func TestHotKeyGetsACounterAmongLongRequests(t *testing.T) {
	p := newPool(2)
	rnd := rand.New(rand.NewPCG(1, 3))
	fill := func() {
		for range 5000 {
			p.start(core.KeyHash(rnd.Uint64()), 1)
		}
		p.pass(keyload.SampleEvery, 2500)
	}
	fill()
	fill()
	p.start(7, 50)
	fill()
	if got := p.Live.Keys.Get(7).InFlight; got != 50 {
		t.Errorf("InFlight of the hot key = %d, want 50", got)
	}
}

func TestCountersReturnToZeroUnderContention(t *testing.T) {
	p := newPool(2)
	var wg sync.WaitGroup
	for worker := range uint64(4) {
		wg.Go(func() {
			rnd := rand.New(rand.NewPCG(worker, 4))
			for range 5000 {
				end := p.start(core.KeyHash(rnd.IntN(12)*64), 2) // all in one set
				if worker == 0 {
					p.pass(keyload.SampleEvery, 1)
				}
				end()
			}
		})
	}
	wg.Wait()
	for k := range core.KeyHash(12) {
		if got := p.Live.Keys.Get(keyload.Tag(k * 64)).InFlight; got != 0 {
			t.Errorf("InFlight of key %d after all requests ended = %d, want 0", k, got)
		}
	}
}

func TestHomeCountFollowsLoadRelativeToNodeMean(t *testing.T) {
	for _, c := range []struct {
		name     string
		inFlight int
		nodeLoad float64
		want     int
	}{
		{"less than an eighth", 10, 100, 1},
		{"more than an eighth", 15, 100, 2},
		{"more than half", 55, 100, 5},
		{"all load of a large pool: 16 + 4*sqrt(16)", 16, 0.016, 31},
	} {
		p := newPool(1000)
		p.start(1, c.inFlight)
		if p.pass(3*time.Minute, c.nodeLoad); p.homes(1) != c.want {
			t.Errorf("%s: %d homes, want %d", c.name, p.homes(1), c.want)
		}
	}
}

func TestBurstGetsHomesAtOnceUnlessThePoolIsQuiet(t *testing.T) {
	for nodeLoad, want := range map[float64]int{3: 4, 0.1: 1} {
		p := newPool(16)
		p.pass(time.Minute, nodeLoad)
		p.start(1, 3)
		if p.pass(500*time.Millisecond, nodeLoad); p.homes(1) != want {
			t.Errorf("with an average node load of %v: %d homes, want %d", nodeLoad, p.homes(1), want)
		}
	}
}

func TestKeyThatWasHotReturnsToOneHomeWithinFiveMinutes(t *testing.T) {
	for _, inFlight := range []int{2, 100, 100_000} {
		p := newPool(16)
		end := p.start(1, inFlight)
		if p.pass(time.Hour, float64(inFlight)/16); p.homes(1) < 2 {
			t.Fatalf("a key with %d requests in flight has %d homes, want at least 2", inFlight, p.homes(1))
		}
		end()
		end = p.start(1, 1) // the key stays busy, but with sequential requests
		p.pass(5*time.Minute, 1.0/16)
		if end(); p.Live.Keys.Get(1).Concurrent() {
			t.Errorf("5 minutes after %d concurrent requests: load = %+v, want it not to be concurrent", inFlight, p.Live.Keys.Get(1))
		}
	}
}

func TestShortOverlapIsSoonForgotten(t *testing.T) {
	p := newPool(16)
	p.start(1, 1)
	end := p.start(1, 1)
	p.pass(keyload.SampleEvery, 1)
	end()
	if p.pass(6*time.Second, 1); p.homes(1) != 0 {
		t.Errorf("Homes 6 s after a short overlap = %d, want 0", p.homes(1))
	}
}

func TestOverlapAtAnotherBalancerMakesAKeyConcurrent(t *testing.T) {
	there := newPool(16)
	here := newPool(16)
	var keys []keyload.Tag
	for k := range keyload.Tag(10) {
		keys = append(keys, k+1)
		there.start(core.KeyHash(k+1), 2)
		there.pass(keyload.SampleEvery, 1)
	}
	there.start(99, 1)
	there.pass(time.Second, 1)
	for range 2 { // the first report finds only the pool's own counters
		tags := there.meter.TakeOverlaps()
		if slices.Sort(tags); !slices.Equal(tags, keys) {
			t.Fatalf("TakeOverlaps = %v, want %v", tags, keys)
		}
		for _, tag := range tags {
			here.meter.AddOverlap(&here.Live.Keys, tag)
		}
		here.pass(time.Second, 1)
		there.pass(time.Second, 1)
	}
	for _, tag := range keys {
		here.start(core.KeyHash(tag), 1)
	}
	here.pass(30*time.Second, 1)
	for _, tag := range keys {
		if got := here.homes(core.KeyHash(tag)); got < 2 {
			t.Errorf("key %d has %d homes, want at least 2", tag, got)
		}
	}
	if tags := here.meter.TakeOverlaps(); len(tags) > 0 {
		t.Errorf("TakeOverlaps at the receiver = %v, want none: a peer's overlaps must not be echoed", tags)
	}
}

func TestOnlyPoolsWithSeveralActiveKeysHaveMoreCounters(t *testing.T) {
	for nodes, want := range map[int]int{2: 256, 5: 1024, 1000: 4096} {
		p := newPool(nodes)
		first := p.start(1, 100)
		if p.pass(time.Minute, 1); p.Live.Keys.Extra() != 0 {
			t.Errorf("%d nodes and one key: %d extra counters, want 0", nodes, p.Live.Keys.Extra())
		}
		second := p.start(2, 1)
		if p.pass(keyload.SampleEvery, 1); p.Live.Keys.Extra() != want {
			t.Errorf("%d nodes and two keys: %d extra counters, want %d", nodes, p.Live.Keys.Extra(), want)
		}
		if got := p.Live.Keys.Get(1).InFlight; got != 100 {
			t.Errorf("%d nodes: InFlight after adding counters = %d, want 100", nodes, got)
		}
		first()
		second()
		if p.pass(15*time.Minute, 0); p.Live.Keys.Extra() != 0 {
			t.Errorf("%d idle nodes: %d extra counters, want 0", nodes, p.Live.Keys.Extra())
		}
	}
}
