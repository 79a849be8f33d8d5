package outlier

import (
	"cmp"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// An application can hang while its node passes its checks. If its clients give up before limits.head_timeout, it
// causes no error. Clients also give up long polls, but then at the nodes that respond too.

const (
	// abandonedFor is how long a node must answer nobody. It equals the grace of sessions on a node that fails its checks.
	abandonedFor = 30 * time.Second
	// shortestPoll is the least wait of a request that may be a long poll.
	shortestPoll = 5 * time.Second
	// maxAnswerGap is the longest time without a good response in a pool that works.
	maxAnswerGap = 10 * time.Second
)

// abandonedRun holds the requests whose clients have given up since a node's last good response.
type abandonedRun struct {
	first, last mono.Time
	longest     time.Duration // of their waits
	keys        core.KeySet
	count       int
}

// answering is a period in which a pool has had good responses, from nodes without cancelled long polls.
type answering struct{ first, last mono.Time }

func (p *Pool) observeAbandoned(n *Node, s core.Sample, now mono.Time) {
	switch {
	case !p.KeysStay:
	case s.Result == core.Succeeded:
		hadPoll := n.abandoned != nil && n.abandoned.longest >= shortestPoll
		if hadPoll || now.Sub(p.answering.last) > maxAnswerGap {
			p.answering.first = now
		}
		p.answering.last = now
		n.abandoned = nil
	case s.Result == core.Abandoned:
		if n.abandoned == nil || now.Sub(n.abandoned.last) > abandonedFor {
			n.abandoned = &abandonedRun{}
		}
		n.abandoned.add(s, now)
	}
}

func (r *abandonedRun) add(s core.Sample, now mono.Time) {
	r.first = cmp.Or(r.first, now)
	r.last = now
	r.longest = max(r.longest, s.Took)
	r.keys |= core.KeySetOf(core.KeyHash(s.Key))
	r.count++
}

// AnswersNobody reports whether the Collect at now has found that several sessions still give up at a node, although
// other nodes have long been answering theirs.
func (p *Pool) AnswersNobody(n *Node, now mono.Time) bool {
	r := n.abandoned
	if r == nil || r.last != now || r.count < brokenAfter || r.keys.Len() < 2 {
		return false
	}
	// A long poll at another node must have had the time to end.
	needed := max(abandonedFor, r.longest+maxAnswerGap)
	othersAnswer := now.Sub(p.answering.last) <= maxAnswerGap
	return othersAnswer && p.answering.last.Sub(max(r.first, p.answering.first)) >= needed
}
