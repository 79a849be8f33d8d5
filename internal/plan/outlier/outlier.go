// Package outlier finds nodes that pass their health checks, but serve their keys worse than the
// other nodes do. It lowers the share of its keys that such a node gets, and raises it again.
//
// The evidence is a node's distinct recent keys that fail, are abandoned, or take much longer than
// is usual for that key. A broken key counts once however many requests it has, a slow function is
// compared with itself, and a fault that all nodes have makes none of them stand out.
//
// A node that has been slow from the start looks like one that has only slow keys. Some of its keys
// are then tried on other nodes, and it becomes suspect only if they are quick there.
//
// The constants were chosen with bench/replay.
package outlier

import (
	"cmp"
	"time"

	"roost/internal/core"
)

// Shares are in thousandths.
const (
	fullShare  = core.WeightOne
	trialShare = 600 // while some keys are tried elsewhere
	leastShare = 63  // leaves a few keys that show whether the node has recovered
)

const (
	reviewEvery = int64(time.Second)
	// confirmAfter is the time after which a node that stands out must still serve a key badly. It lets
	// a burst or a pause pass, and gives a fault of all nodes time to show everywhere.
	confirmAfter = int64(3 * time.Second)

	minBadKeys = 5
	// minBadPart is the part of a node's keys that must fail. More must be slow, as happens to some at
	// any busy node. worseBy is the factor by which the part must exceed that at the other nodes.
	minBadPart  = 0.3
	minSlowPart = 0.7
	worseBy     = 2.5
	// minSurprise is the natural logarithm of the odds against the evidence being chance.
	minSurprise = 14
	// maxCompared bounds the number of other nodes whose keys are counted for a comparison.
	maxCompared = 16

	// A suspect's share changes at most once in stepEvery. It doubles after blindStep if there is too
	// little evidence, so that a rare or broken key cannot keep it low.
	stepEvery = int64(5 * time.Second)
	blindStep = int64(30 * time.Second)
)

// Pool compares the nodes of one pool. The zero value is ready for use.
type Pool struct {
	// IgnoreSlow is set for conversations, whose times depend on the prompts ahead of them.
	IgnoreSlow bool

	keys       keyMemory
	typical    float32 // the level below which most keys of most nodes respond
	reviewedAt int64
}

// Node holds the evidence about one node. The zero value has its full share.
type Node struct {
	// Evidence is the reason why the node is suspect, or empty if it is not.
	Evidence string

	cut       uint32        // fullShare minus the share
	changedAt int64         // time of the last step of a suspect
	foundAt   int64         // since when the node has stood out, or 0
	recent    []observation // one for each key, oldest first
	trial     trial
	sentAt    *[core.SentSlots]int64
}

// Share returns the part of its keys that the node should get, in thousandths.
func (n *Node) Share() uint32 { return fullShare - n.cut }

// Due reports whether it is time for Review.
func (p *Pool) Due(now int64) bool { return now-p.reviewedAt >= reviewEvery }

// Review updates the shares of the nodes that are in service. At most half of them are suspect.
func (p *Pool) Review(nodes []*Node, now int64) {
	p.reviewedAt = now
	p.keys.setLimit(len(nodes))
	suspects := 0
	for _, n := range nodes {
		n.expire(now)
		if n.Evidence != "" {
			suspects++
		}
	}
	p.typical = typicalLevel(nodes)
	for i, n := range nodes {
		if n.Evidence != "" {
			p.step(nodes, i, now)
			continue
		}
		own, others, found := p.standsOut(nodes, i)
		n.foundAt = cmp.Or(n.foundAt, now)
		if !found {
			n.foundAt = 0
		}
		evidence := p.advanceTrial(n, now)
		if found && p.isBadSince(n, n.foundAt+confirmAfter) {
			evidence = describe(own, others)
		}
		if evidence != "" && suspects < len(nodes)/2 {
			suspects++
			n.Evidence = evidence
			n.setShare(leastShare, now)
		}
	}
}

func (n *Node) setShare(share uint32, now int64) {
	n.cut = fullShare - min(max(share, leastShare), fullShare)
	n.changedAt = now
	if n.cut == 0 {
		*n = Node{}
	}
}

// standsOut finds the series of a node's latest keys that speaks most against it, and compares it
// with the keys of the other nodes in the same time.
func (p *Pool) standsOut(nodes []*Node, i int) (own, others tally, found bool) {
	n := nodes[i]
	var sum tally
	var since int64
	for j := len(n.recent) - 1; j >= 0; j-- {
		p.count(&sum, &n.recent[j])
		if sum.excess() > own.excess() {
			own = sum
			since = n.recent[j].at
		}
	}
	if own.bad() < minBadKeys {
		return own, others, false
	}
	others = p.countOthers(nodes, i, since-reviewEvery)
	return own, others, own.isWorse(others) && own.surprise(others) >= minSurprise
}

func (p *Pool) isBadSince(n *Node, since int64) bool {
	var t tally
	p.countSince(&t, n, since)
	return t.excess() > 0
}

// step lowers or raises a suspect's share, by the keys that it has served since the last step.
func (p *Pool) step(nodes []*Node, i int, now int64) {
	n := nodes[i]
	waited := now - n.changedAt
	if waited < stepEvery {
		return
	}
	var own tally
	p.countSince(&own, n, n.changedAt+reviewEvery)
	if n.trial.convicted {
		own.keys += own.unexplained
		own.badBy[core.Succeeded] += own.unexplained
	}
	others := p.countOthers(nodes, i, n.changedAt)
	switch worse := own.isWorse(others); {
	case worse && own.bad() >= 3:
		n.setShare(n.Share()/2, now)
	case !worse && own.keys > 0, own.keys == 0 && waited >= 2*stepEvery, waited >= blindStep:
		n.setShare(n.Share()*2, now)
	}
}
