package probe

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// world is a fake network in virtual time. It answers probes over pipes, and records them.
type world struct {
	mu        sync.Mutex // guards all below
	started   map[string][]time.Time
	open      map[string]int // probes running now
	most      int            // highest number of concurrent probes
	overlap   bool           // two probes of one address ran at once
	hang      map[string]bool
	dialDelay time.Duration // duration of a dial, which ignores its context
	fail      error         // returned by every dial
	results   []core.ProbeResult
}

func newWorld() *world {
	return &world{started: map[string][]time.Time{}, open: map[string]int{}, hang: map[string]bool{}}
}

func (w *world) dial(_ context.Context, t *core.Target) (net.Conn, error) {
	addr := t.Addr
	w.mu.Lock()
	defer w.mu.Unlock()
	w.started[addr] = append(w.started[addr], time.Now())
	if w.fail != nil {
		return nil, w.fail
	}
	w.open[addr]++
	w.overlap = w.overlap || w.open[addr] > 1
	all := 0
	for _, n := range w.open {
		all += n
	}
	w.most = max(w.most, all)
	if w.dialDelay > 0 {
		w.mu.Unlock()
		time.Sleep(w.dialDelay)
		w.mu.Lock()
	}
	near, far := net.Pipe()
	go answer(far, w.hang[addr])
	return &conn{Conn: near, closed: sync.OnceFunc(func() {
		w.mu.Lock()
		w.open[addr]--
		w.mu.Unlock()
	})}, nil
}

// conn calls closed when the probe closes the connection.
type conn struct {
	net.Conn
	closed func()
}

func (c *conn) Close() error {
	c.closed()
	return c.Conn.Close()
}

func answer(c net.Conn, hang bool) {
	defer c.Close()
	if _, err := http.ReadRequest(bufio.NewReader(c)); err == nil && !hang {
		io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
	}
	io.Copy(io.Discard, c) // until the probe closes
}

func (w *world) report(r core.ProbeResult) {
	w.mu.Lock()
	w.results = append(w.results, r)
	w.mu.Unlock()
}

// probes returns when addr was probed, as time since the start.
func (w *world) probes(addr string, since time.Time) (at []time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, t := range w.started[addr] {
		at = append(at, t.Sub(since))
	}
	return at
}

// withProber runs f with a running Prober in virtual time, and then stops the Prober and waits for it.
func withProber(t *testing.T, f func(t *testing.T, w *world, p *Prober)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		p := New(Options{Report: w.report})
		p.dial = w.dial
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- p.Run(ctx) }()
		f(t, w, p)
		cancel()
		if err := <-ended; err != nil {
			t.Error("Run:", err)
		}
		synctest.Wait()
		if w.overlap {
			t.Error("two probes of the same node overlapped")
		}
	})
}

// pass advances virtual time.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func target(n int, interval, timeout time.Duration) core.Target {
	name := fmt.Sprintf("n%d", n)
	return core.Target{Pool: "p", Node: core.NodeID(name), Addr: name + ":80",
		Settings: core.HealthSettings{Kind: core.HealthHTTP, Path: "/", Interval: interval, Timeout: timeout}}
}

func TestFirstProbesComeSoonAndLaterOnesAtTheIntervalWithJitter(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		start := time.Now()
		var targets []core.Target
		for i := range 100 {
			targets = append(targets, target(i, 10*time.Second, time.Second))
		}
		p.Set(targets)
		pass(10 * time.Minute)
		var firsts, gaps []time.Duration
		for _, tg := range targets {
			at := w.probes(tg.Addr, start)
			firsts = append(firsts, at[0])
			for i := 1; i < len(at); i++ {
				gaps = append(gaps, at[i]-at[i-1])
			}
		}
		if last := slices.Max(firsts); last >= firstProbeWithin || last < firstProbeWithin/2 {
			t.Errorf("the latest first probe came after %v, want between %v and %v", last, firstProbeWithin/2, firstProbeWithin)
		}
		if low, high := slices.Min(gaps), slices.Max(gaps); low < 8500*time.Millisecond || low > 9*time.Second || high > 11500*time.Millisecond || high < 11*time.Second {
			t.Errorf("gaps between probes range from %v to %v, want nearly 8.5 s to 11.5 s", low, high)
		}
		if n := len(gaps); n < 5500 || n > 6500 {
			t.Errorf("%d repeated probes in 10 minutes, want about 5,900", n)
		}
		for _, r := range w.results {
			if !r.OK || r.Reason != "" || r.Pool != "p" || r.Addr == "" || r.At < mono.Of(start) {
				t.Fatalf("probe result %+v; want OK without a reason, with its pool, address and time", r)
			}
		}
	})
}

func TestProbesShareWakeUpsUnlessTheyGoToOneNode(t *testing.T) {
	for _, nodes := range []int{1000, 1} {
		withProber(t, func(t *testing.T, w *world, p *Prober) {
			start := time.Now()
			var targets []core.Target
			for i := range 1000 {
				tg := target(i%nodes, 2*time.Second, time.Second)
				tg.Pool = core.PoolID(fmt.Sprint(i))
				targets = append(targets, tg)
			}
			w.fail = io.EOF
			p.Set(targets)
			pass(time.Minute)
			together := map[time.Duration]int{}
			probes := 0
			for _, tg := range targets[:nodes] {
				for _, at := range w.probes(tg.Addr, start) {
					together[at]++
					probes++
				}
			}
			mean := probes / len(together)
			most := slices.Max(slices.Collect(maps.Values(together)))
			if nodes > 1 && (mean < 8 || most > maxBatch) {
				t.Errorf("a wake-up starts %d probes on average and up to %d, want at least 8 and at most %d", mean, most, maxBatch)
			}
			if nodes == 1 && most > 2 {
				t.Errorf("a node in 1,000 pools gets %d probes at once, want them spread out", most)
			}
			if probes < 29_000 || probes > 32_000 {
				t.Errorf("%d probes in a minute, want about 30,000", probes)
			}
		})
	}
}

func TestATargetThatReturnsWaitsForTheEndOfItsLastProbe(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		w.dialDelay = 2 * time.Second
		targets := []core.Target{target(0, time.Hour, 10*time.Second)}
		p.Set(targets)
		pass(firstProbeWithin)
		p.Set(nil)
		pass(0)
		p.Set(targets)
		pass(time.Minute)
		if len(w.started["n0:80"]) != 2 || len(w.results) != 1 {
			t.Errorf("%d probes and the results %+v, want two probes and the result of the second", len(w.started["n0:80"]), w.results)
		}
	})
}

func TestSlowProbesOfANodeNeverOverlap(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		w.hang["n0:80"] = true
		p.Set([]core.Target{target(0, time.Second, 3*time.Second)})
		pass(time.Minute)
		if n := len(w.results); n != 19 {
			t.Errorf("%d results in a minute, want 19: one in 3 s", n)
		}
		want(t, "reason of the first result", w.results[0].Reason, "GET /: no answer within 3s")
	})
}

func TestConcurrentProbesAreLimitedWithoutStarvation(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		var targets []core.Target
		for i := range 3 * minWidth {
			targets = append(targets, target(i, time.Second, time.Second))
			w.hang[targets[i].Addr] = true
		}
		p.Set(targets)
		pass(4500 * time.Millisecond)
		if w.most != 2*minWidth {
			t.Errorf("%d probes at once, want %d: two full lanes", w.most, 2*minWidth)
		}
		if n := len(w.started); n != len(targets) {
			t.Errorf("%d targets were probed, want all %d", n, len(targets))
		}
	})
}

func TestHangingNodesDoNotDelayTheProbesOfOthers(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		targets := []core.Target{target(0, 2*time.Second, time.Second)}
		for i := range 8 * minWidth {
			targets = append(targets, target(1+i, 2*time.Second, time.Second))
			w.hang[targets[1+i].Addr] = true
		}
		p.Set(targets)
		pass(9 * time.Second) // each has timed out once
		start := time.Now()
		pass(20 * time.Second)
		at := slices.DeleteFunc(w.probes("n0:80", start), func(d time.Duration) bool { return d < 0 })
		if len(at) < 8 {
			t.Errorf("the node that answers had probes at %v, want one about every 2 s", at)
		}
	})
}

func TestUnchangedTargetsKeepTheirSchedule(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		start := time.Now()
		for i := range 100 { // another target changes more often than n0 is probed
			p.Set([]core.Target{target(0, 10*time.Second, time.Second), target(1, time.Duration(i+1)*time.Second, time.Second)})
			pass(time.Second)
		}
		at := w.probes("n0:80", start)
		if len(at) < 9 || len(at) > 12 {
			t.Errorf("%d probes in 100 s, want about 10", len(at))
		}
		for i := 1; i < len(at); i++ {
			if gap := at[i] - at[i-1]; gap < 8500*time.Millisecond || gap > 11500*time.Millisecond {
				t.Errorf("two probes of the unchanged target were %v apart, want 8.5 s to 11.5 s", gap)
			}
		}
	})
}

func TestResultOfRemovedTargetIsDropped(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		w.hang["n0:80"] = true
		p.Set([]core.Target{target(0, time.Second, 10*time.Second)})
		pass(time.Second) // the first probe hangs
		p.Set(nil)
		pass(time.Minute)
		if len(w.started["n0:80"]) != 1 || len(w.results) != 0 {
			t.Errorf("the removed target had %d probes and the results %+v, want 1 and none", len(w.started["n0:80"]), w.results)
		}
	})
}

func TestAReplacedTargetWaitsForTheEndOfItsLastProbe(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		w.dialDelay = 2 * time.Second
		for i := range 50 {
			p.Set([]core.Target{target(0, time.Duration(i+1)*time.Second, 10*time.Second)})
			pass(600 * time.Millisecond)
		}
		pass(10 * time.Second)
		if n := len(w.started["n0:80"]); n < 10 || n > 20 {
			t.Errorf("%d probes of 2 s each ran in 40 s, want 10 to 20", n)
		}
	})
}

func TestTargetsWithoutProbesAreLeftAlone(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		passive := target(0, time.Second, time.Second)
		passive.Settings.Kind = core.HealthNone
		p.Set([]core.Target{passive})
		pass(time.Minute)
		if len(w.started) != 0 {
			t.Errorf("a target without health checks was probed: %v", w.started)
		}
	})
}

func TestProbeNowStartsABurstAtOnce(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		p.ProbeNow("p", "n0", false) // has no effect on an unknown target
		p.Set([]core.Target{target(0, 10*time.Second, time.Second), target(1, 10*time.Second, time.Second)})
		pass(5 * time.Second)
		start := time.Now()
		for range 30 { // repeated for three seconds, as failing requests would
			p.ProbeNow("p", "n0", false)
			pass(100 * time.Millisecond)
		}
		at := w.probes("n0:80", start)[1:]
		if want := []time.Duration{0, burstGap, 2 * burstGap}; !slices.Equal(at, want) {
			t.Errorf("after ProbeNow, probes ran at %v, want %v", at, want)
		}
		pass(8700 * time.Millisecond)
		if n := len(w.started["n0:80"]); n != 5 {
			t.Errorf("n0 was probed %d times, want 5: the normal interval resumes after a burst", n)
		}
		if n := len(w.probes("n1:80", start)); n > 2 {
			t.Errorf("the other node was probed %d times, want at most 2", n)
		}
		at = w.probes("n0:80", start)
		p.ProbeNow("p", "n0", false)
		pass(time.Second)
		if n := len(w.started["n0:80"]); n != len(at)+burstProbes {
			t.Errorf("ProbeNow an interval later started %d probes, want %d", n-len(at), burstProbes)
		}
	})
}

func TestAwaitedProbesIgnoreALongInterval(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		p.Set([]core.Target{target(0, time.Minute, time.Second)})
		pass(5 * time.Second)
		start := time.Now()
		for range 100 {
			p.ProbeNow("p", "n0", true)
			pass(30 * time.Millisecond)
		}
		pass(17 * time.Second)
		p.ProbeNow("p", "n0", true) // a second incident within the interval
		pass(time.Second)
		p.ProbeNow("p", "n0", false)
		pass(20 * time.Second)
		want := []time.Duration{0, burstGap, 2 * burstGap, 2*burstGap + 2*time.Second, 2*burstGap + 4*time.Second, 20 * time.Second}
		if at := w.probes("n0:80", start)[1:]; !slices.Equal(at, want) {
			t.Errorf("probes ran at %v, want %v", at, want)
		}
	})
}

func TestLocalResourceShortageProducesNoResult(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		w.fail = &net.OpError{Op: "dial", Err: syscall.EMFILE}
		p.Set([]core.Target{target(0, time.Second, time.Second)})
		pass(time.Minute)
		if len(w.results) != 0 || len(w.started["n0:80"]) < 50 {
			t.Errorf("with EMFILE: %d probes and the results %+v, want at least 50 and none", len(w.started["n0:80"]), w.results)
		}
		w.mu.Lock()
		w.fail = errors.New("odd\x1b")
		w.mu.Unlock()
		pass(2 * time.Second)
		want(t, "reason of the first result", w.results[0].Reason, "connect: odd?")
	})
}

func TestATargetWithoutAnIntervalIsNotProbedInALoop(t *testing.T) {
	withProber(t, func(t *testing.T, w *world, p *Prober) {
		p.Set([]core.Target{target(0, 0, time.Second)})
		pass(time.Second)
		if n := len(w.started["n0:80"]); n < 80 || n > 120 {
			t.Errorf("%d probes in a second, want about 100", n)
		}
	})
}

func TestTargetsMayBeSetBeforeRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		p := New(Options{Report: w.report})
		p.dial = w.dial
		p.Set([]core.Target{target(0, time.Second, time.Second)})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := p.Run(ctx); err != nil || len(w.started["n0:80"]) < 50 {
			t.Errorf("Run made %d probes and returned %v, want at least 50 and nil", len(w.started["n0:80"]), err)
		}
	})
}
