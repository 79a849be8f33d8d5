package sim

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// simulation is everything that exists in one history: balancers, nodes, stores, clients, the network between them, and the time.
type simulation struct {
	clockReads   int64 // see timeOfDay
	rnd          *rand.Rand
	clockRnd     *rand.Rand // for steps of clocks
	loadRnd      *rand.Rand // for long requests and load reports
	now          mono.Time  // virtual nanoseconds since the beginning
	queue        queue
	seq          uint64
	balancers    []*balancer
	nodes        []*node
	stores       []*sharedStore // empty without a shared store
	clients      []*client
	fleet        *fleet        // nil: there are no long connections
	tenancy      *tenancy      // nil unless a pool keeps data
	strict       bool          // owners are strict, in a history without a fleet
	cut          [][]int       // number of faults that block messages, by source and destination site
	loss         float64       // of messages between balancers
	extraLatency time.Duration // of all messages
	fixedLatency time.Duration // of each message; 0: it varies
	check        checker
	digest       uint64
	lines        []string // the transcript, when one is wanted
	verbose      bool
	end          time.Duration // when all faults end
	troubleEnded mono.Time     // when the last fault ended, or 0
}

// event is a scheduled action.
type event struct {
	at  mono.Time
	seq uint64 // breaks ties in the order of scheduling
	do  func()
}

// queue is a binary heap of events.
type queue []event

func (q queue) before(i, j int) bool {
	return q[i].at < q[j].at || (q[i].at == q[j].at && q[i].seq < q[j].seq)
}

func (q *queue) push(e event) {
	*q = append(*q, e)
	h := *q
	for i := len(h) - 1; i > 0 && h.before(i, (i-1)/2); i = (i - 1) / 2 {
		h[i], h[(i-1)/2] = h[(i-1)/2], h[i]
	}
}

func (q *queue) pop() event {
	h := *q
	first := h[0]
	n := len(h) - 1
	h[0] = h[n]
	h[n] = event{}
	h = h[:n]
	for i := 0; ; {
		c := 2*i + 1
		if c >= n {
			break
		}
		if c+1 < n && h.before(c+1, c) {
			c++
		}
		if !h.before(c, i) {
			break
		}
		h[i], h[c] = h[c], h[i]
		i = c
	}
	*q = h
	return first
}

func (sim *simulation) after(d time.Duration, do func()) {
	sim.seq++
	sim.queue.push(event{sim.now.Add(d), sim.seq, do})
}

// runUntil advances the time to until, and stops running events at the first failure.
func (sim *simulation) runUntil(until time.Duration) {
	for len(sim.queue) > 0 && sim.queue[0].at <= mono.Time(until) && sim.check.failure == "" {
		e := sim.queue.pop()
		sim.now = e.at
		e.do()
	}
	sim.now = max(sim.now, mono.Time(until))
}

func (sim *simulation) wait(d time.Duration) { sim.runUntil(time.Duration(sim.now) + d) }

// randomTime returns a random duration between from and to, inclusive.
func (sim *simulation) randomTime(from, to time.Duration) time.Duration {
	return from + time.Duration(sim.rnd.Int64N(int64(to-from)+1))
}

// chance returns true with probability p.
func (sim *simulation) chance(p float64) bool { return p > 0 && sim.rnd.Float64() < p }

// latency returns how long a message takes.
func (sim *simulation) latency() time.Duration {
	if sim.fixedLatency > 0 {
		return sim.fixedLatency
	}
	if sim.chance(0.02) {
		return sim.randomTime(10*time.Millisecond, 300*time.Millisecond) + sim.extraLatency
	}
	return sim.randomTime(200*time.Microsecond, 2*time.Millisecond) + sim.extraLatency
}

// connected reports whether requests and answers pass between two sites.
func (sim *simulation) connected(a, b int) bool { return sim.cut[a][b] == 0 && sim.cut[b][a] == 0 }

// addToDigest mixes values and the current time into the history's digest.
func (sim *simulation) addToDigest(what ...uint64) {
	for _, x := range what {
		sim.digest = (sim.digest ^ x ^ uint64(sim.now)) * 0x9e3779b97f4a7c15
		sim.digest ^= sim.digest >> 29
	}
}

func (sim *simulation) logf(format string, args ...any) {
	if sim.verbose {
		sim.lines = append(sim.lines, fmt.Sprintf("%9.3f ", time.Duration(sim.now).Seconds())+fmt.Sprintf(format, args...))
	}
}

func (sim *simulation) transcript() string { return strings.Join(sim.lines, "\n") }

// node is a server.
type node struct {
	id     core.NodeID
	site   int
	up     bool
	silent bool // its machine is down too, so connections time out
	paused bool // it answers nothing, and keeps its connections
	full   bool // it refuses new connections and probes, and serves those that it has

	excuses excuses

	devices int       // number of connected devices
	leak    float64   // memory per device, if above the usual amount
	roomAt  mono.Time // when it was last allowed to get a new group
}

// probe returns the result of a health check of n from b.
func (sim *simulation) probe(b *balancer, n *node) (ok, refused bool) {
	if !sim.connected(b.site, n.site) || (n.up && n.paused) {
		return false, false
	}
	if n.up && n.full {
		return false, true
	}
	return n.up, !n.up && !n.silent
}

func (sim *simulation) node(id core.NodeID) *node {
	for _, n := range sim.nodes {
		if n.id == id {
			return n
		}
	}
	return nil
}
