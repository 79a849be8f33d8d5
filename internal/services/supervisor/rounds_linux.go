package supervisor

import (
	"time"

	"roost/internal/services/lifecycle"
)

// Some decisions concern several services: who may start, who is deployed next, and who is shunned. Each kind has a
// goroutine that decides in rounds. A round copies the services' state, calls package lifecycle, and delivers
// the results.

// trigger requests a round.
type trigger chan struct{}

func newTrigger() trigger { return make(trigger, 1) }

func (t trigger) signal() {
	select {
	case t <- struct{}{}:
	default:
	}
}

// repeat calls round until the supervisor ends: after each signal, and after the time that round returns unless
// that is 0.
func (s *supervisor) repeat(due trigger, round func() (again time.Duration)) {
	for {
		var timeout <-chan time.Time
		if again := round(); again > 0 {
			timeout = time.After(again)
		}
		select {
		case <-due:
		case <-timeout:
		case <-s.over:
			return
		}
	}
}

// census holds instances of several services, and copies of their machines.
type census struct {
	instances []*instance
	machines  []*lifecycle.Machine
}

// add must be called in the goroutine of the instances' service.
func (c *census) add(instances []*instance) {
	for _, i := range instances {
		c.instances = append(c.instances, i)
		c.machines = append(c.machines, new(i.machine))
	}
}

// deliver passes each instance its event, unless that is nil.
func (c *census) deliver(events []lifecycle.Event) {
	for n, i := range c.instances {
		if events[n] != nil {
			i.service.do(func() { i.step(events[n]) })
		}
	}
}
