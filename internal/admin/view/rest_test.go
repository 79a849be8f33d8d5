package view

import (
	"testing"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/machine/idle"
)

func TestStatusIsBuiltOnlyAfterSomethingHappened(t *testing.T) {
	inWorld(t, 3, 3, func(t *testing.T, w *world) {
		built := 0
		w.opts.Activity = idle.New()
		w.opts.Status = func() core.Status {
			built++
			return w.described()
		}
		check := func(when string, least, most int) {
			t.Helper()
			built = 0
			if w.pass(600); built < least || built > most {
				t.Errorf("%s: the status was built %d times in ten minutes, want %d to %d", when, built, least, most)
			}
		}
		check("after the start", 1, 2)
		check("at rest", 0, 0)
		w.opts.Activity.NoteTraffic(1)
		check("after a request", 1, 2)
		w.events = []api.Event{{ID: 7}}
		check("after an event", 1, 1)
	})
}
