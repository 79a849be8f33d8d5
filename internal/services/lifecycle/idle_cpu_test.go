package lifecycle

import (
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func TestProgramThatPollsStopsOnlyBelowIdleCPU(t *testing.T) {
	for idleCPU, runs := range map[int]bool{0: true, 5: true, 7: false} {
		m := &Machine{}
		began := int64(time.Hour)
		m.Step(began, Wanted{Service: core.Service{ID: "shop", Port: 3000, Max: 1, Stop: 5 * time.Second, IdleCPU: idleCPU}})
		m.Step(began, Waiting{})
		m.Step(began, Listening{Instance: 1, Port: 3000})
		for at := time.Second; at < time.Minute && m.State == Running; at += time.Second {
			m.Step(began+int64(at), Observed{CPU: at * 6 / 100})
		}
		if (m.State == Running) != runs || strings.Contains(m.KeptUpBy, "idle.cpu") != runs {
			t.Errorf("at 6%% with IdleCPU %d: state %v, kept up by %q; want running and a hint at idle.cpu: %v", idleCPU, m.State, m.KeptUpBy, runs)
		}
	}
}
