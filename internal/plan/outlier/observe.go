package outlier

import (
	"math"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
)

const (
	// A node's evidence is its last maxRecent keys, for at most keepFor.
	maxRecent = 32
	keepFor   = int64(time.Minute)
	// slowerBy is the difference of levels from which a response is slow: a factor of 4.
	slowerBy = 2
)

// levelOf returns the binary logarithm of a duration. The offset hides differences of a few
// milliseconds, which are no reason to give up a warm cache.
func levelOf(d time.Duration) float32 { return float32(math.Log2(float64(d.Milliseconds() + 10))) }

// observation sums up the latest requests of one key at one node.
type observation struct {
	at       int64
	key      keyload.Tag
	level    float32     // of the time until the response
	result   core.Result // of the last request
	failures uint8       // a bit for each of the last three requests
	warm     bool        // the node had served the key before, so this was no cold start
}

// Collect takes a node's samples. Call it several times a second while the pool has requests.
func (p *Pool) Collect(n *Node, live *core.Live, now int64) {
	responds := false
	for s := range live.Samples.Take {
		p.observe(n, s, now)
		responds = responds || s.Result == core.Succeeded
	}
	if responds || n.sentAt != nil && live.InFlight.Load() == 0 {
		for i := range live.Samples.Sent {
			live.Samples.Sent[i].Store(0)
		}
		n.sentAt = nil
	} else if live.InFlight.Load() >= minBadKeys {
		p.observePending(n, live, now)
	}
}

// observePending observes the keys that pile up at a node that does not respond. Their clients may
// wait for minutes.
func (p *Pool) observePending(n *Node, live *core.Live, now int64) {
	if n.sentAt == nil {
		n.sentAt = new([core.SentSlots]int64)
	}
	for i, at := range n.sentAt {
		switch key := keyload.Tag(live.Samples.Sent[i].Load()); {
		case key == 0:
		case at == 0:
			n.sentAt[i] = now
		case now-at >= reviewEvery:
			p.observe(n, core.Sample{Key: key, Result: core.Pending, Took: time.Duration(now - at)}, now)
		}
	}
}

func (p *Pool) observe(n *Node, s core.Sample, now int64) {
	o := observation{at: now, key: s.Key, level: levelOf(s.Took), result: s.Result}
	if i := slices.IndexFunc(n.recent, func(o observation) bool { return o.key == s.Key }); i >= 0 {
		last := n.recent[i]
		if s.Result == core.Pending && (last.result == core.Failed || last.result == core.Abandoned) {
			return
		}
		o.failures = last.failures << 1 & 7
		o.warm = last.result == core.Succeeded
		n.recent = slices.Delete(n.recent, i, i+1)
	} else if len(n.recent) == maxRecent {
		n.recent = slices.Delete(n.recent, 0, 1)
	}
	switch s.Result {
	case core.Failed:
		o.failures |= 1
	case core.Succeeded:
		o.warm = p.keys.learn(n, &o) || o.warm
	}
	n.recent = append(n.recent, o)
}

func (n *Node) expire(now int64) {
	n.recent = slices.DeleteFunc(n.recent, func(o observation) bool { return now-o.at > keepFor })
}

// typicalLevel returns the lower median, over the nodes, of the median level of their good responses.
func typicalLevel(nodes []*Node) float32 {
	medians := make([]float32, 0, maxCompared)
	levels := make([]float32, 0, maxRecent)
	for _, n := range nodes {
		levels = levels[:0]
		for _, o := range n.recent {
			if o.result == core.Succeeded {
				levels = append(levels, o.level)
			}
		}
		if len(levels) > 0 {
			medians = append(medians, lowerMedian(levels))
		}
	}
	if len(medians) == 0 {
		return math.MaxFloat32
	}
	return lowerMedian(medians)
}

func lowerMedian(values []float32) float32 {
	slices.Sort(values)
	return values[(len(values)-1)/2]
}
