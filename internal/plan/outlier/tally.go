package outlier

import (
	"fmt"
	"math"
	"slices"

	"roost/internal/core"
)

// tally counts distinct keys.
type tally struct {
	keys        int                   // those that say something about their node
	badBy       [core.Pending + 1]int // by result; a key that has succeeded is bad if it was slow
	unexplained int                   // not among keys: slow, but never seen to be quick
}

func (t tally) bad() int {
	return t.badBy[core.Succeeded] + t.badBy[core.Failed] + t.badBy[core.Abandoned] + t.badBy[core.Pending]
}

// excess is positive if a large enough part of the keys is bad.
func (t tally) excess() float64 {
	slow := t.badBy[core.Succeeded] + t.badBy[core.Pending]
	return float64(t.bad()-slow)/minBadPart + float64(slow)/minSlowPart - float64(t.keys)
}

// badPart estimates the probability of a bad key. It is never 0 or 1.
func (t tally) badPart() float64 { return (float64(t.bad()) + 0.5) / (float64(t.keys) + 1) }

func (t tally) isWorse(others tally) bool {
	return t.excess() > 0 && t.badPart() >= worseBy*others.badPart()
}

// surprise returns the log-likelihood ratio of t having its own part of bad keys, and not that of others.
func (t tally) surprise(others tally) float64 {
	p := t.badPart()
	q := others.badPart()
	return float64(t.bad())*math.Log(p/q) + float64(t.keys-t.bad())*math.Log((1-p)/(1-q))
}

func (p *Pool) countSince(t *tally, n *Node, since int64) {
	for i := len(n.recent) - 1; i >= 0 && n.recent[i].at >= since; i-- {
		p.count(t, &n.recent[i])
	}
}

// countOthers counts the keys of the nodes that follow nodes[i] and are not suspect.
func (p *Pool) countOthers(nodes []*Node, i int, since int64) (t tally) {
	for j := 1; j < min(len(nodes), maxCompared+1); j++ {
		if other := nodes[(i+j)%len(nodes)]; other.Evidence == "" {
			p.countSince(&t, other, since)
		}
	}
	return t
}

func describe(own, others tally) string {
	verbs := [...]string{core.Succeeded: "were much slower than usual", core.Failed: "failed",
		core.Abandoned: "were abandoned by their clients", core.Pending: "got no response"}
	most := slices.Index(own.badBy[:], slices.Max(own.badBy[:]))
	return fmt.Sprintf("%d of its last %d keys %s, against %d of %d at other nodes", own.badBy[most], own.keys, verbs[most], others.badBy[most], others.keys)
}

// count adds an observation to a tally.
func (p *Pool) count(t *tally, o *observation) {
	key, known := p.keys.get(o.key)
	untypical := o.level > p.typical+slowerBy
	switch slow := known && o.level > key.usual+slowerBy; {
	case o.failures != 0:
		t.badBy[core.Failed]++
	case p.IgnoreSlow && o.result != core.Abandoned:
	case slow && (o.warm || o.result != core.Succeeded), !known && untypical && o.result == core.Abandoned:
		t.badBy[o.result]++
	case untypical && key.origin != nil:
		if o.warm {
			t.unexplained++
		}
		return
	case slow, o.result != core.Succeeded:
		return // a cold start, or an impatient client
	}
	t.keys++
}
