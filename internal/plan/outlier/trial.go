package outlier

import (
	"fmt"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
)

const (
	// A key is tried elsewhere after triedAfter failures, if its node has lately left minUnanswered of about
	// recentRequests requests without a good response.
	triedAfter     = 3
	minUnanswered  = 0.25
	recentRequests = 8
	keyTrialTime   = int64(30 * time.Second)
)

// keyTrial finds out whether a node or one key fails, by sending that key to its next home. A node with few
// keys has no other evidence.
type keyTrial struct {
	key    keyload.Tag // 0 if there is no trial now
	until  int64       // no other trial begins before
	left   int         // successes that the key still needs
	errors bool        // the key had errors, which have yet to count against the node
}

// noteUnanswered records a request that has failed, or has waited in vain.
func (n *Node) noteUnanswered(s core.Sample, key *keyFacts, now int64) {
	n.unanswered += (1 - n.unanswered) / recentRequests
	key.failures = min(key.failures, forgivenAfter) + 1
	key.requests = min(key.requests, forgivenAfter) + 1
	key.successes = 0
	if from := key.triedFrom; from != nil && from != n && from.keyTrial.key == s.Key {
		from.keyTrial.key = 0 // it fails here too
	} else if s.Key != 0 && key.failures >= triedAfter && n.unanswered >= minUnanswered && now >= n.keyTrial.until {
		n.keyTrial = keyTrial{key: s.Key, until: now + keyTrialTime, left: int(key.requests), errors: s.Result == core.Failed}
		key.triedFrom = n
	}
}

// passKeyTrial counts a success of the key that n avoids. After as many as it had requests there, its errors
// count against n, unless n serves its other keys well.
func (p *Pool) passKeyTrial(n *Node) {
	t := &n.keyTrial
	t.left--
	if t.left <= 0 && t.errors && n.unanswered >= minUnanswered {
		n.taken[failed].bad += p.minErrors()
		t.errors = false
	}
}

func (t *keyTrial) expire(now int64) {
	if now >= t.until {
		t.key = 0
	}
}

const (
	slowTrialShare = 600
	slowTrialTime  = int64(time.Minute)
	// slowTrialEvery is long, because a trial costs cold starts.
	slowTrialEvery = int64(time.Hour)
	// slowTrialMargin is the number of keys by which one result must lead.
	slowTrialMargin = 2
)

// slowTrial finds out whether a node that has been slow from the start, or its keys are slow, by sending some
// of the keys to other nodes.
type slowTrial struct {
	// These keys have been at the node since countedFrom. Unexplained ones are slow, and were never quick.
	unexplained, quickKeys core.KeySet
	countedFrom            int64

	began       int64
	quick, slow int    // keys, by their time at another node
	evidence    string // set from the verdict until the node has its full share again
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

// advanceSlowTrial begins or ends the trial of a node that is not suspect.
func (n *Node) advanceSlowTrial(now int64) {
	t := &n.slowTrial
	switch unexplained := t.unexplained.Len(); {
	case n.cut == 0 && unexplained > minBad && t.quickKeys.Len() <= unexplained/10 && (t.began == 0 || now-t.began >= slowTrialEvery):
		*t = slowTrial{began: now}
		n.cut = fullShare - slowTrialShare
	case n.cut == 0:
		if now-t.countedFrom >= slowTrialTime {
			*t = slowTrial{began: t.began, countedFrom: now}
		}
	case t.quick >= t.slow+slowTrialMargin:
		n.cut = 0
		t.evidence = fmt.Sprintf("%d of %d keys that were tried elsewhere had been much slower at this node", t.quick, t.quick+t.slow)
	case t.slow >= t.quick+slowTrialMargin, now-t.began >= slowTrialTime:
		n.cut = 0
	case now-t.began >= slowTrialTime/4: // too few keys have moved
		n.cut = fullShare - slowTrialShare/3
	}
}
