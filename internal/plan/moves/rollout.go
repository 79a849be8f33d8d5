package moves

import "time"

// maxRolloutGap is the longest time from a join to a departure that counts as a replacement.
const maxRolloutGap = time.Minute

// rolloutPace measures how long after a join a rollout stops an old node. The next new nodes stay empty
// for that time, so that they can take all groups of the nodes that they replace.
type rolloutPace struct {
	joinedAt int64 // of the last new node; 0 if a node has left since
	leftAt   int64 // of the last node that was replaced
	hold     int64
}

func (r *rolloutPace) noteDeparture(now int64) {
	if gap := now - r.joinedAt; r.joinedAt != 0 && gap <= int64(maxRolloutGap) {
		*r = rolloutPace{leftAt: now, hold: gap * 3 / 2}
	}
}

// reserves reports whether the arrival of n must not start a rebalance yet.
func (r *rolloutPace) reserves(n *node, now int64) bool {
	return n.load == 0 && now-n.joinedAt < r.hold && now-r.leftAt < int64(outageCooldown)
}
