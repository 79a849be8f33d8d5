package e2e

import (
	"fmt"
	"testing"

	"roost/internal/testkit/waittest"
)

// The leader has a node that was added while its clock was an hour ahead. The others reject that edit, but use the leader's table.
func TestBalancersRouteAlikeAfterAClockWasAhead(t *testing.T) {
	t.Parallel()
	ms := membersWithFutureEdit(t)
	boot(t, ms[0])
	was := ms[0].places(t)
	boot(t, ms[1:]...)
	client := newClient(t, false)
	routeAlike := func() {
		t.Helper()
		waittest.Within(t, promptly, func() string {
			for _, m := range ms {
				for key, want := range was {
					var c call
					if exchange(t.Context(), client, "http://"+m.web+keyOf(key), nil, &c); c.failed() || c.node != want {
						return fmt.Sprintf("%s, key %d: %v, want node %s", m.name, key, &c, want)
					}
				}
			}
			return ""
		})
	}
	for _, m := range ms[1:] {
		awaitLine(t, m.child, "run 'roost store mend' there")
	}
	routeAlike()

	ms[0].must(t, "store", "mend")
	for _, m := range ms[1:] {
		waittest.For(t, m.name+" has the mended edit", func() bool { return m.status(t).Revision == ms[0].status(t).Revision })
	}
	routeAlike()
}
