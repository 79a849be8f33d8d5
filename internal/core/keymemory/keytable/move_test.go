package keytable

import (
	"testing"
	"time"

	"roost/internal/core/mono"
)

// A peer's update is still in transit when the key's node fails, and the key moves.
func TestLateUpdateDoesNotUndoAMoveThatIsUnsent(t *testing.T) {
	const key, began = 0x1234_5678_9abc_def0, mono.Time(time.Hour)
	life := Lifetime{Active: time.Hour, Kept: time.Hour}
	failed := Node{Tag: 1}
	next := Node{Tag: 2}
	for transit, want := range map[time.Duration]Node{200 * time.Millisecond: next, time.Minute: failed} {
		var here, peer Table
		peer.Put(key, failed, 0, life, began)
		update := peer.TakeUnsent(began)
		here.Merge(update, 0, false, life, began) // as the response to a query
		here.Put(key, next, 0, life, began.Add(100*time.Millisecond))

		now := began.Add(transit)
		here.Merge(update, 0, false, life, now)
		peer.Merge(here.TakeUnsent(now), 0, false, life, now)
		if a, b := here.Get(key, life, now).Node, peer.Get(key, life, now).Node; a != want || b != want {
			t.Errorf("with an update after %v, the balancers have the nodes %v and %v, want %v", transit, a, b, want)
		}
	}
}
