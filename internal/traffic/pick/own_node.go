package pick

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick/retry"
)

// A request never takes its session or its room from a silent node. It waits until the node responds, or until the control plane has
// found that the fault is the node's own:
//
//   - An attempt that is under way goes on, because the kernel keeps retransmitting. But waiting gives the control plane
//     no further evidence, so a request that has been sent dials anew if no other request has failed at the node for a second.
//   - After a failed attempt, the request waits for the end of the node's backoff, and tries again.
//
// A session also waits for a node that refuses connections, because the node may be restarting. Its request tries again after
// each retry.RestTime. The control plane ends that wait for all sessions after core.RefusalGrace. The request also counts that time
// itself, because the control plane does not judge a node that may sleep, and a check may pass at another port.

// maxRefusals is the number of refused attempts after which the next one comes at least core.RefusalGrace after the first.
const maxRefusals = uint8(core.RefusalGrace / retry.RestTime)

// ownNode is the relation of a request to the node that has its session.
type ownNode uint8

const (
	elsewhere    ownNode = iota // the request has made no attempt, or its last attempt went to another node
	atOwnNode                   // the last attempt went to the session's node
	foundSilent                 // the session's node was silent; the request must wait at least once, since a relay has no backoff
	awaitsSilent                // the request has waited since it found the node silent
	refused                     // the session's node has refused the last attempt, and the request rests
	awaitsIssuer                // see session_issued.go
)

// chooseOwnNode chooses the node that has the session, or makes the request wait for it.
func (s *search) chooseOwnNode(ref core.NodeRef, why core.Why) choice {
	own := s.request.own
	awaitsBackoff := own == awaitsSilent && s.node(ref).InBackoff(s.now)
	if own == foundSilent || own == refused || awaitsBackoff {
		return noNode(core.OwnerUndecided)
	}
	c := s.chooseOrWait(ref, why)
	c.ownNode = true
	return c
}

// noteRefusal makes the request rest. As in package outage, the grace runs only while a node could take over.
func (r *Request) noteRefusal(p *core.PoolView) {
	r.own = refused
	if p.ActiveNodes > 0 {
		r.refusals++
	}
}

// NotePause ends the rest of a refused request, if the given time since its last attempt is long enough.
func (r *Request) NotePause(pause time.Duration) {
	if r.own == refused && pause >= retry.RestTime {
		r.own = atOwnNode
	}
}

// keeperOf returns the node of a if another attempt of its session would take the same node and path, or else nil.
func keeperOf(p *core.PoolView, a *core.Attempt) *core.NodeView {
	for i := range p.Nodes {
		if n := &p.Nodes[i]; n.Live == a.Live && n.KeepsSessions && n.Via == a.Via {
			return n
		}
	}
	return nil
}

// needsEvidence reports whether a silent node's sessions could move, but no request has tested it lately.
func needsEvidence(p *core.PoolView, n *core.NodeView, now mono.Time) bool {
	return n.InGrace && n.Via == nil && !n.InBackoff(now) && p.ActiveNodes > 0
}

// AwaitsOwnNode reports whether the request waits to try the node of its session or room again.
func (r *Request) AwaitsOwnNode() bool { return r.own == awaitsSilent || r.own == refused }

// AwaitsSilentNode is like AwaitsOwnNode, but false if the node has refused the request.
func (r *Request) AwaitsSilentNode() bool { return r.own == awaitsSilent }
