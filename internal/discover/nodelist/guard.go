package nodelist

import (
	"slices"
	"time"
)

// Guard keeps a node list that suddenly loses more than half of its entries from emptying a pool.
// Such a list is accepted only if it is unchanged a few seconds later. This protects against a
// registry that lost its data, a restored backup, or a script that deletes and reinserts entries.
type Guard struct {
	Accepted    []string // last accepted list
	unconfirmed []string // list awaiting confirmation
	since       time.Time
}

// ConfirmAfter is how long a shrunken list must stay unchanged before it is accepted.
const ConfirmAfter = 5 * time.Second

// Accept reports whether list should be used. asked is true if our own user added or deleted an
// entry, so that losing one entry is no accident.
func (g *Guard) Accept(now time.Time, list []string, asked bool) bool {
	ours := asked && len(list)+1 >= len(g.Accepted)
	if 2*len(list) < len(g.Accepted) && !ours {
		if !slices.Equal(list, g.unconfirmed) || g.since.IsZero() {
			g.unconfirmed = list
			g.since = now
			return false
		}
		if now.Sub(g.since) < ConfirmAfter {
			return false
		}
	}
	*g = Guard{Accepted: list}
	return true
}
