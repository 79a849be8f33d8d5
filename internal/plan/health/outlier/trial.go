package outlier

import (
	"fmt"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

const (
	// A key is tried elsewhere after triedAfter failures, if its node has lately left minUnanswered of about
	// recentRequests requests without a good response. Once that part reaches allUnanswered, which takes five such requests
	// in a row, a key that waits in vain needs one failure less.
	triedAfter     = 3
	allUnanswered  = 0.45
	minUnanswered  = 0.25
	recentRequests = 8
	keyTrialTime   = 30 * time.Second
)

// keyTrial finds out whether a node or one key fails, by sending that key to its next home. A node with few
// keys has no other evidence.
type keyTrial struct {
	until  mono.Time // the trial's end; until then, neither the key nor this entry gets another trial
	key    keyload.Tag
	left   uint8 // successes that the key still needs
	errors bool  // the key had errors, which have yet to count against the node
}

// keyTrials has a place for each key that a node may avoid.
type keyTrials [len(core.AvoidedKeys{})]keyTrial

// noteUnanswered records a request that has failed, or has waited in vain.
func (n *Node) noteUnanswered(s core.Sample, key *keyFacts, now mono.Time) {
	n.unanswered += (1 - n.unanswered) / recentRequests
	key.failures = min(key.failures, forgivenAfter) + 1
	key.requests = min(key.requests, forgivenAfter) + 1
	key.successes = 0
	if i := key.trialOutside(n, s.Key); i >= 0 {
		key.triedFrom.avoids[i] = 0 // it fails here too
		return
	}
	if n.keyTrials == nil {
		n.keyTrials = &keyTrials{}
	}
	free := slices.IndexFunc(n.keyTrials[:], func(t keyTrial) bool { return now >= t.until })
	if free < 0 || (free > 0 && s.Result == core.Failed) {
		return // errors of several keys eject the node, and more trials would convict it by chance
	}
	triedLately := slices.ContainsFunc(n.keyTrials[:], func(t keyTrial) bool { return now < t.until && t.key == s.Key })
	if s.Key != 0 && !triedLately && n.needsKeyTrial(key, s.Result) {
		n.keyTrials[free] = keyTrial{key: s.Key, until: now.Add(keyTrialTime), left: key.requests, errors: s.Result == core.Failed}
		n.avoids[free] = s.Key
		key.triedFrom = n
	}
}

// needsKeyTrial reports whether a key has had enough bad results at n to be tried elsewhere.
func (n *Node) needsKeyTrial(key *keyFacts, last core.Result) bool {
	if last != core.Failed && n.unanswered >= allUnanswered {
		return key.failures >= triedAfter-1
	}
	return key.failures >= triedAfter && n.unanswered >= minUnanswered
}

// trialOutside returns the index of the key's trial at triedFrom, or -1 if it has none or n is that node.
func (key *keyFacts) trialOutside(n *Node, tag keyload.Tag) int {
	if tag == 0 || key.triedFrom == nil || key.triedFrom == n {
		return -1
	}
	return slices.Index(key.triedFrom.avoids[:], tag)
}

// passKeyTrial counts a success of a key that n avoids. Once the key has had as many successes elsewhere as it had requests
// at n since its first failure, its errors count against n, unless n serves its other keys well.
func (p *Pool) passKeyTrial(n *Node, trial int) {
	t := &n.keyTrials[trial]
	t.left = max(t.left, 1) - 1
	if t.left == 0 && t.errors && n.unanswered >= minUnanswered {
		n.taken[failed].bad += p.minErrors()
		t.errors = false
	}
}

func (n *Node) expireKeyTrials(now mono.Time) {
	if n.keyTrials == nil {
		return
	}
	for i, t := range n.keyTrials {
		if now >= t.until {
			n.avoids[i] = 0
		}
	}
}

const (
	slowTrialShare = 600
	slowTrialTime  = time.Minute
	// slowTrialEvery is long, because a trial costs cold starts.
	slowTrialEvery = time.Hour
	// slowTrialMargin is the number of keys by which one result must lead.
	slowTrialMargin = 2
)

// slowTrial sends some keys of a node that has been slow from the start to other nodes, to find out whether the node
// or its keys are slow.
type slowTrial struct {
	// These keys have been at the node since countedFrom. Unexplained ones are slow, and were never quick.
	unexplained, quickKeys core.KeySet
	countedFrom            mono.Time

	began       mono.Time
	quick, slow int    // keys, by their time at another node
	provedSlow  bool   // set from the verdict until the node has its full share again
	evidence    string // describes that verdict
}

func (t *slowTrial) noteUnexplained(key keyload.Tag, warm bool) {
	if warm {
		t.unexplained |= core.KeySetOf(core.KeyHash(key))
	}
}

// add counts a key that has moved. It is not comparable if it was cold at the node and warm elsewhere.
func (t *slowTrial) add(quick, isComparable bool) {
	if !quick {
		t.slow++
	} else if isComparable {
		t.quick++
	}
}

// isDue reports whether nearly all keys of the node are slow, and there was no trial lately.
func (t *slowTrial) isDue(now mono.Time) bool {
	if t.began != 0 && now.Sub(t.began) < slowTrialEvery {
		return false
	}
	unexplained := t.unexplained.Len()
	return unexplained > minBad && t.quickKeys.Len() <= unexplained/10
}

// advanceSlowTrial begins or ends the trial of a node that is not suspect.
func (n *Node) advanceSlowTrial(now mono.Time) {
	t := &n.slowTrial
	switch {
	case n.state == trusted && t.isDue(now):
		*t = slowTrial{began: now}
		n.state = onTrial
		n.cut = fullShare - slowTrialShare
	case n.state == trusted:
		if now.Sub(t.countedFrom) >= slowTrialTime {
			*t = slowTrial{began: t.began, countedFrom: now}
		}
	case t.quick >= t.slow+slowTrialMargin:
		n.endSlowTrial()
		t.provedSlow = true
		t.evidence = fmt.Sprintf("%d of %d keys that were tried elsewhere had been much slower at this node", t.quick, t.quick+t.slow)
	case t.slow >= t.quick+slowTrialMargin, now.Sub(t.began) >= slowTrialTime:
		n.endSlowTrial()
	case now.Sub(t.began) >= slowTrialTime/4: // too few keys have moved
		n.cut = fullShare - slowTrialShare/3
	}
}

func (n *Node) endSlowTrial() {
	n.state = trusted
	n.cut = 0
}
