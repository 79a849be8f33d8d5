package hitrate

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/route"
)

const (
	failurePeriod   = 10 * time.Second // counts cover the current period and the previous one
	minPatience     = time.Second      // a client that leaves sooner is no evidence of a hang
	maxFailing      = 256              // keys with failures, in each pool
	minFailures     = 3                // before a key is reported
	minServed       = 5                // good responses to other keys that show that a node works
	maxBrokenOnNode = 3                // more broken keys than this point to their node
)

// result classifies the end of a request.
type result uint8

const (
	served result = iota
	errored
	timedOut
	abandoned
	unreached    // the node did not get the request, so the key is not the cause
	inconclusive // the client or this balancer ended the request
)

func resultOf(r *core.Record) result {
	switch {
	case r.Fault == core.FaultClientGone && r.Status == 0 && r.NodeNanos >= int64(minPatience):
		return abandoned
	case r.Fault >= core.FaultRefused && r.Fault <= core.FaultTLS, r.Fault == core.FaultRelay:
		return unreached
	case r.Fault >= core.FaultClientGone && r.Reason != "", r.Status == 501, r.Status == 505:
		return inconclusive
	case r.Status == 504:
		return timedOut
	case r.Status/100 == 5:
		return errored
	}
	return served
}

// results counts sampled requests by result, in the current period and the previous one.
type results [2][inconclusive]int32

func (c *results) of(r result) int { return int(c[0][r] + c[1][r]) }

func (c *results) failed() int {
	return c.of(errored) + c.of(timedOut) + c.of(abandoned) + c.of(unreached)
}

// rotate begins a new period, and reports whether no failure is left.
func (c *results) rotate() bool {
	*c = results{1: c[0]}
	return c.failed() == 0
}

// breakdown holds results in total and by node. A node's count begins with its first failure,
// because earlier responses do not show that it still works.
type breakdown struct {
	results
	nodes map[core.NodeRef]*results
}

func (b *breakdown) add(m *timing) {
	b.results[0][m.result]++
	if m.result != served && b.nodes[m.node] == nil {
		set(&b.nodes, m.node, new(results))
	}
	if n := b.nodes[m.node]; n != nil {
		n[0][m.result]++
	}
}

func (b *breakdown) rotate() bool {
	drop(&b.nodes, func(_ core.NodeRef, n *results) bool { return n.rotate() })
	return b.results.rotate()
}

// failures finds the keys of a pool that fail, from the same sample as busiest. It is empty while
// no request fails.
type failures struct {
	all   breakdown
	keys  map[core.KeyHash]*failingKey
	began mono.Time // start of the current period
}

type failingKey struct {
	breakdown
	name BusyKey
}

// broken reports whether at least half of the key's requests fail.
func (k *failingKey) broken() bool { return k.failed() >= max(minFailures, k.of(served)) }

func (f *failures) add(m *timing, now mono.Time) {
	f.age(now)
	if m.result == inconclusive || (m.result == served && len(f.all.nodes) == 0) {
		return
	}
	f.all.add(m)
	if m.result == unreached {
		return
	}
	k := f.keys[m.key]
	if k == nil {
		if m.result == served || len(f.keys) == maxFailing {
			return
		}
		k = &failingKey{name: BusyKey{Hash: m.key, Name: string(m.name[:min(m.length, maxName)]), Cut: m.length > maxName}}
		set(&f.keys, m.key, k)
	}
	k.name.Secret = k.name.Secret || route.IsSecretKey(m.route, k.name.Name)
	k.add(m)
}

// age drops the counts that are older than the previous period.
func (f *failures) age(now mono.Time) {
	switch elapsed := now.Sub(f.began); {
	case elapsed < 0 || elapsed >= 2*failurePeriod || len(f.all.nodes) == 0:
		*f = failures{began: now}
	case elapsed >= failurePeriod:
		f.began = f.began.Add(failurePeriod)
		f.all.rotate()
		drop(&f.keys, func(_ core.KeyHash, k *failingKey) bool { return k.rotate() })
	}
}

// FailingKey is a key with several failures in the last 10 to 20 seconds. In a busy pool, its counts
// are those of a sample.
type FailingKey struct {
	BusyKey // without Rate and Sampled

	Requests, Errors, Timeouts, Abandoned int
	Nodes                                 []core.NodeID // where it failed, sorted
	ErrorShare                            float64       // its share of the pool's 5xx responses

	// Isolated is set if the key mostly fails, and does so on nodes that serve other keys well.
	Isolated bool
	// Clogging is set if the key mostly hangs, on several nodes, and takes most of the pool's time.
	// Such a key can make other keys fail on its nodes.
	Clogging bool
}

// Failed returns the number of the key's failed requests.
func (k *FailingKey) Failed() int { return k.Errors + k.Timeouts + k.Abandoned }

// Failing returns a pool's failing keys, most failures first.
func (t *Tracker) Failing(id core.PoolID, now mono.Time) (keys []FailingKey) {
	p := t.byID[id]
	if p == nil {
		return nil
	}
	f := &p.failures
	f.age(now)
	working := f.workingNodes()
	for hash, k := range f.keys {
		if k.failed() < minFailures {
			continue
		}
		r := FailingKey{BusyKey: k.name, Requests: k.of(served) + k.failed(), Errors: k.of(errored), Timeouts: k.of(timedOut), Abandoned: k.of(abandoned)}
		r.ErrorShare = float64(r.Errors+r.Timeouts) / float64(max(f.all.failed()-f.all.of(abandoned), 1))
		if busy := p.busiest.keys[hash]; busy != nil {
			r.Busy = busy.nanos / p.busiest.all.nanos
			r.Secret = r.Secret || busy.secret
		}
		onWorking := 0
		for ref, n := range k.nodes {
			r.Nodes = append(r.Nodes, p.view.Nodes[ref].ID)
			if working[ref] {
				onWorking += n.failed()
			}
		}
		slices.Sort(r.Nodes)
		r.Isolated = k.broken() && 2*onWorking > k.failed()
		r.Clogging = k.broken() && len(r.Nodes) > 1 && r.Busy > 0.5 && r.Timeouts+r.Abandoned > r.Errors
		keys = append(keys, r)
	}
	slices.SortFunc(keys, func(a, b FailingKey) int { return cmp.Or(b.Failed()-a.Failed(), cmp.Compare(a.Hash, b.Hash)) })
	return keys
}

// workingNodes reports which nodes with failures serve nine of ten requests, apart from those of a
// few broken keys.
func (f *failures) workingNodes() map[core.NodeRef]bool {
	broken := map[core.NodeRef][]*results{}
	for _, k := range f.keys {
		for ref, n := range k.nodes {
			if k.broken() {
				broken[ref] = append(broken[ref], n)
			}
		}
	}
	working := map[core.NodeRef]bool{}
	for ref, n := range f.all.nodes {
		good := n.of(served)
		bad := n.failed()
		for _, k := range broken[ref] {
			good -= k.of(served)
			bad -= k.failed()
		}
		working[ref] = len(broken[ref]) <= maxBrokenOnNode && good >= max(minServed, 9*bad)
	}
	return working
}
