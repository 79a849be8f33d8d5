package outlier

import (
	"fmt"
	"time"
)

const (
	maxTrial = int64(time.Minute)
	// trialEvery is long, because a trial costs cold starts.
	trialEvery = int64(time.Hour)
	// trialMargin is the number of keys by which one result must lead.
	trialMargin = 2
)

// trial finds out whether a node or its keys are slow, by sending some of the keys to other nodes.
type trial struct {
	began       int64
	quick, slow int // keys, by their time at another node
	convicted   bool
}

// add counts a key that has moved. It is not comparable if it was cold at the node and warm elsewhere.
func (t *trial) add(quick, isComparable bool) {
	if !quick {
		t.slow++
	} else if isComparable {
		t.quick++
	}
}

// advanceTrial begins or ends the trial of a node that is not suspect. It returns the evidence if
// the node is at fault.
func (p *Pool) advanceTrial(n *Node, now int64) (evidence string) {
	t := &n.trial
	switch {
	case n.cut == 0:
		if (t.began == 0 || now-t.began >= trialEvery) && p.hasOnlySlowKeys(n) {
			*t = trial{began: now}
			n.cut = fullShare - trialShare
		}
	case t.quick >= t.slow+trialMargin:
		n.cut = 0
		t.convicted = true
		return fmt.Sprintf("%d of %d keys that were tried elsewhere had been much slower at this node", t.quick, t.quick+t.slow)
	case t.slow >= t.quick+trialMargin, now-t.began >= maxTrial:
		n.cut = 0
	case now-t.began >= maxTrial/4: // too few keys have moved
		n.cut = fullShare - trialShare/3
	}
	return ""
}

func (p *Pool) hasOnlySlowKeys(n *Node) bool {
	var t tally
	p.countSince(&t, n, 0)
	return t.unexplained > minBadKeys && t.keys-t.bad() <= t.unexplained/10
}
