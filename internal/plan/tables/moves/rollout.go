package moves

import (
	"time"

	"roost/internal/core/mono"
)

// maxRolloutGap is the longest time from a join to a departure that counts as a replacement.
const maxRolloutGap = time.Minute

// rolloutPace measures how long after a join a rollout stops an old node. The next new nodes stay empty
// for that time, so that they can take all groups of the nodes that they replace.
type rolloutPace struct {
	joinedAt mono.Time // of the last new node; 0 if a node has left since
	leftAt   mono.Time // of the last node that was replaced
	hold     time.Duration
}

func (r *rolloutPace) noteDeparture(now mono.Time) {
	if gap := now.Sub(r.joinedAt); r.joinedAt != 0 && gap <= maxRolloutGap {
		*r = rolloutPace{leftAt: now, hold: gap * 3 / 2}
	}
}

// reserves reports whether the arrival of n must not start a rebalance yet.
func (r *rolloutPace) reserves(n *node, now mono.Time) bool {
	return n.load == 0 && now.Sub(n.joinedAt) < r.hold && now.Sub(r.leftAt) < outageCooldown
}
