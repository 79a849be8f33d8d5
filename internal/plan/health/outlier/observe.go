package outlier

import (
	"math"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

// slowerBy is the difference of levels from which a response is slow: a factor of 4.
const slowerBy = 2

// levelOf returns the binary logarithm of a duration. The offset hides differences of a few
// milliseconds, which are no reason to give up a warm cache.
func levelOf(d time.Duration) float32 { return float32(math.Log2(float64(d.Milliseconds() + 10))) }

// observed holds what Collect has found at a node.
type observed struct {
	bit        uint64      // stands for the node in keyFacts
	taken      [2]tally    // since the last Judge, by kind
	relapses   int         // repeated errors since the last Judge that count neither against the node nor as a broken key's
	lag        mean        // levels above the usual ones, since the last step
	inFlight   float32     // at the last Collect
	level      float32     // follows the median of the good responses; 0 if there was none
	unanswered float32     // the recent part of requests without a good response, also of keys that do not count
	delayedRun uint8       // responses since the last one that was not delayed, at most queueRun
	slowResult core.Result // of the last slow request
	slowAt     mono.Time   // when the last slow request was observed

	served     recentKeys
	errorRun   errorRun
	failedKeys core.KeySet // since the last good response
	sources    core.KeySet // failedKeys, with the client in place of a key that has never succeeded: a client can invent keys
	sentAt     *[core.SentSlots]mono.Time
}

type mean struct {
	sum   float32
	count int32
}

func (m mean) value() float32 { return m.sum / float32(max(m.count, 1)) }

// Collect takes a node's samples. Call it for each node before Judge, several times a second while the pool
// has requests.
func (p *Pool) Collect(n *Node, live *core.Live, now mono.Time) {
	if n.bit == 0 {
		n.bit = p.nextBit()
	}
	n.inFlight = float32(live.InFlight.Load())
	responds := false
	for s := range live.Samples.Take {
		p.observe(n, s, now)
		responds = responds || s.Result == core.Succeeded
	}
	if responds {
		n.failedKeys = 0
		n.sources = 0
	}
	if responds || (n.sentAt != nil && n.inFlight == 0) {
		for i := range live.Samples.Sent {
			live.Samples.Sent[i].Store(0)
		}
		n.sentAt = nil
	} else if n.inFlight >= minBad {
		p.observePending(n, live, now)
	}
}

func (p *Pool) nextBit() uint64 {
	bit := uint64(1) << (p.nodesSeen % 64)
	p.nodesSeen++
	return bit
}

// forgetKeysOf makes all keys new to a node, so that its cold starts after a restart do not count as slowness.
func (p *Pool) forgetKeysOf(n *Node, nodes []*Node) {
	var taken uint64
	for _, other := range nodes {
		taken |= other.bit
	}
	for taken != math.MaxUint64 && taken&n.bit != 0 {
		n.bit = p.nextBit()
	}
}

// observePending observes the keys that pile up at a node that does not respond, each once a second. Their
// clients may wait for minutes.
func (p *Pool) observePending(n *Node, live *core.Live, now mono.Time) {
	if n.sentAt == nil {
		n.sentAt = new([core.SentSlots]mono.Time)
	}
	for i, at := range n.sentAt {
		switch key := keyload.Tag(live.Samples.Sent[i].Load()); {
		case key == 0:
			n.sentAt[i] = 0
		case at == 0:
			n.sentAt[i] = now
		case now.Sub(at) >= stepEvery && now.Sub(p.steppedAt) >= stepEvery:
			p.observe(n, core.Sample{Key: key, Result: core.Pending, Took: now.Sub(at)}, now)
		}
	}
}

func (p *Pool) observe(n *Node, s core.Sample, now mono.Time) {
	key := p.keys.get(s.Key)
	switch {
	case s.Result == core.Failed:
		n.errorRun.add(now, s.Took)
		p.observeError(n, s, &key)
		n.noteUnanswered(s, &key, now)
	case s.Result == core.Succeeded:
		n.errorRun = errorRun{}
		p.observeTime(n, s, &key, now)
		p.observeSuccess(n, s, &key, now)
	case p.observeTime(n, s, &key, now):
		n.noteUnanswered(s, &key, now)
	default:
		return // an impatient client
	}
	p.keys.put(s.Key, key)
}

// observeError records a failed request. A key counts against a node only once until it has done well again, so that a
// single broken key cannot make the node suspect. Requests without a key always count.
func (p *Pool) observeError(n *Node, s core.Sample, key *keyFacts) {
	if key.failedAt&n.bit == 0 || s.Key == 0 {
		n.taken[failed].bad++
	} else if key.successes > 0 || p.AtFault(n) {
		n.relapses++
	}
	key.failedAt |= n.bit
	if s.Key == 0 {
		return
	}
	key.errorAt = n
	if p.KeysStay {
		n.errorRun.sessions = n.errorRun.sessions.With(s.Key)
	}
	source := core.KeySetOf(core.KeyHash(s.Key))
	n.failedKeys |= source
	if key.servedBy == 0 {
		source = core.KeySetOf(core.KeyHash(s.Client))
	}
	n.sources |= source
}

func (p *Pool) observeSuccess(n *Node, s core.Sample, key *keyFacts, now mono.Time) {
	n.taken[failed].good++
	n.unanswered -= n.unanswered / recentRequests
	if former := key.errorAt; p.KeysStay && former != nil && former.errorRun.count > 0 {
		former.errorRun.left |= core.KeySetOf(core.KeyHash(s.Key))
	}
	key.errorAt = nil
	if s.Key != 0 {
		n.served.add(s.Key)
		p.served.add(s.Key)
	}
	level := levelOf(s.Took)
	if n.level == 0 {
		n.level = level
	}
	n.level += min(max(level-n.level, -0.25), 0.25)
	if i := key.trialOutside(n, s.Key); i >= 0 {
		p.passKeyTrial(key.triedFrom, i)
	}
	key.learn(n, level, now)
}

// observeTime counts a response, or a request that has none yet, and reports whether it is slow.
func (p *Pool) observeTime(n *Node, s core.Sample, key *keyFacts, now mono.Time) (isSlow bool) {
	level := levelOf(s.Took)
	responded := s.Result == core.Succeeded
	warm := key.servedBy&n.bit != 0
	lag := p.lagOf(n, s.Result, level, key)
	isSlow = lag > slowerBy
	switch {
	case isSlow && !key.mayBeColdStart(s.Result, warm):
		if key.slowAt != n || s.Key == 0 {
			n.taken[slow].bad++
		}
		key.slowAt = n
		n.slowResult = s.Result
		n.slowAt = now
	case isSlow, !responded:
		return false // a cold start, or an impatient client
	case p.isFarAboveTypical(level) && key.origin != nil && s.Key != 0: // usual for the key, but only at one node so far
		n.slowTrial.noteUnexplained(s.Key, warm)
		return false
	default:
		n.taken[slow].good++
		n.slowTrial.quickKeys |= core.KeySetOf(core.KeyHash(s.Key))
		key.slowAt = nil
	}
	n.lag = mean{n.lag.sum + lag, n.lag.count + 1}
	n.noteDelay(lag)
	return isSlow
}

// lagOf returns the number of levels by which a request at n has taken longer than expected.
func (p *Pool) lagOf(n *Node, result core.Result, level float32, key *keyFacts) float32 {
	unknown := key.servedBy == 0
	learnedAtSlowNode := key.origin == n && n.slowTrial.provedSlow
	switch {
	case p.IgnoreSlow && result != core.Abandoned:
		return 0
	case unknown && p.typical == 0:
		return 0
	case unknown || learnedAtSlowNode:
		return level - p.typical
	}
	return level - key.usual
}

// mayBeColdStart reports whether a slow request is excused, because the key is new to its node. warm is set if
// the node has served the key before.
func (key *keyFacts) mayBeColdStart(result core.Result, warm bool) bool {
	if warm || result == core.Abandoned {
		return false
	}
	return result == core.Succeeded || key.servedBy == 0
}

func (p *Pool) isFarAboveTypical(level float32) bool {
	return !p.IgnoreSlow && p.typical > 0 && level > p.typical+slowerBy
}

// typicalLevel returns the lower median of the levels of the nodes, or 0 if none has one.
func typicalLevel(nodes []*Node) float32 {
	var levels []float32
	for _, n := range nodes {
		if n.level != 0 {
			levels = append(levels, n.level)
		}
	}
	if levels == nil {
		return 0
	}
	slices.Sort(levels)
	return levels[(len(levels)-1)/2]
}
