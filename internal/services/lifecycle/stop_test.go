package lifecycle

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestTimeUntilSIGTERMAndSIGKILL(t *testing.T) {
	const began, stopTimeout = int64(time.Hour), time.Minute
	request := func(int64) Observed { return Observed{Open: 1, Unanswered: 1, LastByte: began} }
	stream := func(now int64) Observed { return Observed{Open: 1, LastByte: now} }
	silent := func(int64) Observed { return Observed{Open: 1} }
	shutdown := func(within time.Duration) Event { return Unwanted{Last: true, Deadline: began + int64(within)} }
	own := []string{":80"}
	for name, c := range map[string]struct {
		listeners []string
		open      func(now int64) Observed
		event     Event
		want      time.Duration
	}{
		"restart, request":                  {own, request, Restart, stopTimeout},
		"restart, request behind a pool":    {nil, request, Restart, stopTimeout},
		"restart, silent connection":        {own, silent, Restart, 10 * time.Second},
		"restart, stream behind a pool":     {nil, stream, Restart, 10 * time.Second},
		"replaced, stream behind a pool":    {nil, stream, Unwanted{}, stopTimeout},
		"replaced, silent stream":           {nil, silent, Unwanted{}, 10 * time.Second},
		"replaced, busy keep-alive client":  {own, stream, Unwanted{}, 10 * time.Second},
		"shutdown, silent connection":       {own, silent, shutdown(25 * time.Second), time.Second},
		"shutdown, request":                 {own, request, shutdown(15 * time.Second), 10 * time.Second},
		"shutdown, stream":                  {nil, stream, shutdown(15 * time.Second), 10 * time.Second},
		"shutdown without a deadline":       {own, request, Unwanted{Last: true}, stopTimeout},
		"shutdown with a short deadline":    {own, request, shutdown(2 * time.Second), 2 * time.Second},
		"shutdown with some time to spare":  {own, request, shutdown(90 * time.Second), 45 * time.Second},
		"shutdown with ample time to spare": {nil, stream, shutdown(10 * time.Minute), stopTimeout},
	} {
		m := &Machine{}
		m.Step(began, Wanted{Service: core.Service{ID: "shop", Port: 3000, Min: 1, Max: 1, Listeners: c.listeners, StopTimeout: stopTimeout}})
		m.Step(began, Listening{Instance: 1, Port: 3000})
		m.Step(began, c.event)
		for m.State == Draining {
			m.Step(m.Next, c.open(m.Next))
		}
		if got := time.Duration(m.Since - began); got != c.want {
			t.Errorf("%s: SIGTERM after %v, want %v", name, got, c.want)
		}
		signaled := m.Since
		for !m.Killed {
			m.Step(m.Next, Observed{})
		}
		if got := time.Duration(m.Since - signaled); got != stopTimeout {
			t.Errorf("%s: SIGKILL comes %v after SIGTERM, want %v", name, got, stopTimeout)
		}
	}
}

func TestDrainWaitsForClientsThatAreNotAcceptedYet(t *testing.T) {
	checkScenarios(t, map[string]scenario{
		"queued at a shutdown":            {running(onDemand, Unwanted{Last: true}, seconds(2)), Observed{Waiting: 1}, is(Draining)},
		"handshake":                       {running(onDemand, Stop), Observed{Handshakes: 1}, is(Draining)},
		"handshake for the next instance": {running(onDemand, Stop, seconds(1)), Observed{Handshakes: 1}, is(Ending)},
	})
}
