package e2e

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

const fleetKeys = 200

// fleet is five node processes behind a balancer that reports its routing reason in a response header.
type fleet struct {
	*balancer
	nodes []*process
	// bodies holds POST bodies, from one byte to more than Roost buffers for a retry.
	bodies [][]byte
}

const fleetConfig = `
listeners:
  web: { address: "127.0.0.1:0", debug_header: true }
pools:
  fleet:
    health: { probe: /healthz, interval: %[1]v, timeout: %[1]v, fall: 2, rise: 2, slow_start: 1s, eject: 1s }
    limits: { head_timeout: %[2]v }
    nodes: [ %[3]s ]
admin: { listen: "ADMIN" }
`

func startFleet(t testing.TB, probes, headTimeout time.Duration) *fleet {
	t.Helper()
	// Where possible, nodes use a separate loopback address, so that no client can take the port of a node
	// while it is dead.
	host := "127.0.0.1:0"
	if runtime.GOOS == "linux" {
		host = "127.0.0.2:0"
	}
	f := &fleet{}
	var list []string
	for i := range 5 {
		n := startProcess(t, fmt.Sprintf("n%d", i+1), host)
		f.nodes = append(f.nodes, n)
		list = append(list, fmt.Sprintf("%q", n.name+"="+n.addr))
	}
	f.balancer = serveConfig(t, 1, fmt.Sprintf(fleetConfig, probes, headTimeout, strings.Join(list, ", ")))
	rnd := rand.NewChaCha8([32]byte{1})
	for _, size := range []int{1, 100, 4 << 10, 20 << 10, 100 << 10} {
		body := make([]byte, size)
		rnd.Read(body)
		f.bodies = append(f.bodies, body)
	}
	return f
}

// homes returns the home of every key. It requests each key once from the idle pool.
func (f *fleet) homes(t testing.TB) (homes [fleetKeys]string) {
	t.Helper()
	for _, n := range f.nodes {
		f.awaitNode(t, n.name, true)
	}
	errs := few{t: t}
	defer errs.close()
	client := newClient(t, false)
	for k := range homes {
		resp, _ := get(t, client, f.url(fmt.Sprintf("/r/app/f%d", k)))
		homes[k] = resp.Header.Get("Node")
		if why := resp.Header.Get("Roost-Why"); why != "home" {
			errs.Errorf("key %d in an idle pool went to %s with Roost-Why %q, want home", k, homes[k], why)
		}
	}
	return homes
}

// load starts a load of requests for random keys. Every second request is a POST.
func (f *fleet) load(t testing.TB, rate int) *load {
	client := newClient(t, false)
	return startLoad(t, rate, func(ctx context.Context, c *call) {
		c.key = rand.IntN(fleetKeys)
		var body []byte
		if c.n%2 == 1 {
			body = f.bodies[c.n/2%len(f.bodies)]
		}
		exchange(ctx, client, f.url(fmt.Sprintf("/r/app/f%d?ms=20", c.key)), body, c)
	})
}

// busiest returns the node that is home to the most keys.
func (f *fleet) busiest(homes [fleetKeys]string) *process {
	count := map[string]int{}
	for _, h := range homes {
		count[h]++
	}
	best := f.nodes[0]
	for _, n := range f.nodes {
		if count[n.name] > count[best.name] {
			best = n
		}
	}
	return best
}

// checkHomes checks that no response reports a changed home. It exempts the victim's keys in requests that began
// before back.
func checkHomes(t testing.TB, homes [fleetKeys]string, victim string, calls []*call, back time.Time) {
	t.Helper()
	errs := few{t: t}
	defer errs.close()
	why := map[string]int{}
	orphans := map[string]int{}
	for _, c := range calls {
		if c.failed() {
			continue
		}
		if homes[c.key] == victim && c.begin.Before(back) {
			orphans[c.why]++
			continue
		}
		why[c.why]++
		if c.why == "home" && c.node != homes[c.key] {
			errs.Errorf("the home of key %d changed, want node %s: %v", c.key, homes[c.key], c)
		}
		if homes[c.key] != victim && (c.why == "successor" || c.why == "panic") {
			errs.Errorf("request failed over to another node, although its home is healthy: %v", c)
		}
	}
	t.Logf("responses by routing reason: %v; for the victim's keys until it returned: %v", why, orphans)
}

// TestKilledNodeFailsOnlyWhatWasInFlightOnIt kills one of five nodes under load, and starts it again.
func TestKilledNodeFailsOnlyWhatWasInFlightOnIt(t *testing.T) {
	killNodeUnderLoad(t)
}

func BenchmarkKilledNode(b *testing.B) { benchmark(b, killNodeUnderLoad) }

func killNodeUnderLoad(t testing.TB) {
	const rate = 2000
	f := startFleet(t, time.Second, 10*time.Second)
	homes := f.homes(t)
	victim := f.busiest(homes)
	l := f.load(t, rate)
	l.begun(t, 2*rate)

	reported := f.nodeStatus(t, victim.name).InFlight
	killed := time.Now()
	victim.kill() // also waits for the process to exit
	dead := time.Now()
	f.awaitNode(t, victim.name, false)
	noticed := time.Since(killed)
	l.begun(t, 2*rate)

	startProcess(t, victim.name, victim.addr)
	f.awaitNode(t, victim.name, true)
	back := time.Now()
	l.begun(t, rate)
	calls := l.finish(t)

	errs := few{t: t}
	defer errs.close()
	var failed, posts, inFlight int
	for _, c := range calls {
		atKill := !c.begin.After(dead) && !c.end.Before(killed)
		if atKill && (homes[c.key] == victim.name || c.node == victim.name) {
			inFlight++
		}
		if c.failed() {
			if failed++; c.post {
				posts++
			}
			if !atKill || c.node != victim.name {
				errs.Errorf("request failed, but was not in flight on the node when it was killed (%v to %v): %v", killed.Format("05.000"), dead.Format("05.000"), c)
			}
		}
	}
	t.Logf("%d calls at %d/s; killed in %v; %d calls in flight on the node by their keys, %d by /status just before; %d failed, %d of them POSTs; ejected after %v",
		len(calls), rate, dead.Sub(killed).Round(time.Millisecond), inFlight, reported, failed, posts, noticed.Round(time.Millisecond))
	measureTime(t, "ejection", noticed, 3*time.Second)
	if failed > inFlight {
		t.Errorf("%d requests failed, want at most the %d that were in flight on the killed node", failed, inFlight)
	}
	checkHomes(t, homes, victim.name, calls, back)
	if after := f.homes(t); after != homes {
		t.Errorf("homes after the node returned:\n%v\nwant the original ones:\n%v", after, homes)
	}
}

// TestSilentNodeDoesBoundedDamage pauses a node, so the kernel accepts its connections but no response follows. Requests
// sent to it before the health checks fail time out with 504. Two settings bound their number: the health checks (two of
// 200 ms), and the limit of requests in flight on one node, above which its keys spill to their next homes.
func TestSilentNodeDoesBoundedDamage(t *testing.T) {
	stopNodeUnderLoad(t)
}

func BenchmarkSilentNode(b *testing.B) { benchmark(b, stopNodeUnderLoad) }

func stopNodeUnderLoad(t testing.TB) {
	const rate = 500
	const headTimeout = time.Second
	f := startFleet(t, 200*time.Millisecond, headTimeout)
	homes := f.homes(t)
	victim := f.busiest(homes)
	l := f.load(t, rate)
	l.begun(t, rate)

	stopped := time.Now()
	victim.signal(t, syscall.SIGSTOP)
	n := f.awaitNode(t, victim.name, false)
	found := time.Now()
	l.begun(t, rate)
	victim.signal(t, syscall.SIGCONT)
	f.awaitNode(t, victim.name, true)
	back := time.Now()
	l.begun(t, rate/2)
	calls := l.finish(t)

	errs := few{t: t}
	defer errs.close()
	var failed int
	var longest time.Duration
	for _, c := range calls {
		if longest = max(longest, c.end.Sub(c.begin)); !c.failed() {
			continue
		}
		failed++
		if c.status != http.StatusGatewayTimeout {
			errs.Errorf("request to the paused node failed with status %d, want 504: %v", c.status, c)
		}
		if c.begin.After(found) || c.end.Before(stopped) {
			errs.Errorf("request failed outside the period from the node's pause to its ejection: %v", c)
		}
	}
	most := maxInFlight(calls, stopped) * int(1+found.Sub(stopped)/headTimeout)
	t.Logf("%d calls at %d/s; ejected after %v (%s); %d failed, %d allowed; the longest took %v", len(calls), rate,
		found.Sub(stopped).Round(time.Millisecond), n.Reason, failed, most, longest.Round(time.Millisecond))
	if failed > most {
		t.Errorf("%d requests failed, want at most %d (one node's in-flight limit for each timeout period)", failed, most)
	}
	measureTime(t, "slowest-call", longest, headTimeout+2*time.Second)
	checkHomes(t, homes, victim.name, calls, back)
	if after := f.homes(t); after != homes {
		t.Errorf("homes after the node returned:\n%v\nwant the original ones:\n%v", after, homes)
	}
}

// maxInFlight returns the most requests that can be in flight on one of five nodes if it never responds. Roost limits a node to
// ceil(max(4, 1.5·a, a + 5·√a)) for a mean of a per node, so maxInFlight looks for the count that reaches its own limit. It assumes
// that the other nodes keep their earlier load, and adds 50 % because that load varies.
func maxInFlight(calls []*call, until time.Time) int {
	var first time.Time
	var busy time.Duration
	for _, c := range calls {
		if first.IsZero() || c.begin.Before(first) {
			first = c.begin
		}
		if c.end.Before(until) {
			busy += c.end.Sub(c.begin)
		}
	}
	others := busy.Seconds() / until.Sub(first).Seconds() * 4 / 5
	n := 0.0
	for {
		a := (others + n) / 5
		if limit := math.Ceil(max(4, 1.5*a, a+5*math.Sqrt(a))); n >= limit {
			return int(n * 1.5)
		}
		n++
	}
}

// TestExchangeDetectsATruncatedEcho checks that the tests above would notice a corrupted body.
func TestExchangeDetectsATruncatedEcho(t *testing.T) {
	t.Parallel()
	truncating := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var b bytes.Buffer
		b.ReadFrom(r.Body)
		w.Write(b.Bytes()[:b.Len()-1])
	}))
	var c call
	exchange(context.Background(), newClient(t, false), "http://"+truncating, []byte("abc"), &c)
	if !c.failed() {
		t.Error("exchange accepted a truncated echo, want a failure")
	}
}
