package supervisor

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/services/lifecycle"
	"roost/internal/services/supervisor/output"
	"roost/internal/services/supervisor/protocol"
)

// service is an address and the program instances that serve it. A single goroutine drives all
// instances.
type service struct {
	id      core.ServiceID
	sup     *supervisor
	output  *output.Collector
	work    chan func()
	quit    chan struct{} // closed when the service is gone
	running sync.WaitGroup
	group   core.ServiceID // as in core.Service; guarded by supervisor.calls
	failing atomic.Bool    // an instance fails its checks

	// The remaining fields, and the fields of the instances, are owned by run's goroutine. Other
	// goroutines must use do.
	address *address    // address for the next program; set by supervisor.apply
	first   *instance   // started by the first connection, and the last one to stop
	others  []*instance // started by resize
	scale   lifecycle.Scale
	traits  traits
	status  protocol.Status // as last published
	changed bool            // an instance has changed since status was published

	deployment lifecycle.Deployment
	phase      lifecycle.Phase // of deployment, as last reported to orderDeployments
	diverted   time.Time       // as in Status
	awaitedAt  time.Time       // when a balancer last had open requests at a draining program

	lastArrival   int64  // as in lifecycle.Observed
	awaitsTurn    bool   // as last reported to giveTurns
	capableEngine string // identifies the container engine that last passed checkHandover
}

func newService(sup *supervisor, id core.ServiceID, o *output.Collector) *service {
	s := &service{id: id, sup: sup, output: o, work: make(chan func()), quit: make(chan struct{}), traits: loadTraits(sup.o.State, id)}
	s.first = &instance{id: id, service: s, queue: frontQueue{}}
	return s
}

func (s *service) instances() []*instance { return append([]*instance{s.first}, s.others...) }

// groupOrID returns the name that the service has in the configuration. The caller holds supervisor.calls.
func (s *service) groupOrID() core.ServiceID { return cmp.Or(s.group, s.id) }

// run is the service's event loop. It returns when quit is closed.
func (s *service) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		next := lifecycle.Earliest(s.scale.Next, s.deployment.GiveUpAt)
		for _, i := range s.instances() {
			next = lifecycle.Earliest(next, i.machine.Next)
		}
		if next > 0 {
			timer.Reset(time.Duration(next - now()))
		} else {
			timer.Stop()
		}
		select {
		case f := <-s.work:
			f()
		case <-timer.C:
			s.tick()
		case <-s.quit:
			s.first.unwatch()
			return
		}
	}
}

func (s *service) tick() {
	due := func(at int64) bool { return at > 0 && now() >= at }
	for _, i := range s.instances() {
		if due(i.machine.Next) {
			i.step(lifecycle.Tick{})
		}
	}
	s.changed = s.changed || due(s.scale.Next) || due(s.deployment.GiveUpAt)
	s.update()
}

// do calls f in the goroutine of run and waits for it. It returns false if the service is gone.
func (s *service) do(f func()) bool {
	done := make(chan struct{})
	select {
	case s.work <- func() { defer close(done); f(); s.update() }:
		<-done
		return true
	case <-s.quit:
		return false
	}
}

// now returns the monotonic time in nanoseconds that all machines use. The clock is continuous
// across upgrades.
func now() int64 {
	var t unix.Timespec
	unix.ClockGettime(unix.CLOCK_MONOTONIC, &t)
	return t.Nano()
}

// step applies an event from the configuration or from an operator to all instances.
func (s *service) step(e lifecycle.Event) {
	s.deployment.Step(s, e)
	s.changed = true
}

// update adjusts the number of instances and publishes the status, if an instance has changed.
func (s *service) update() {
	if !s.changed {
		return
	}
	for s.changed {
		s.changed = false
		s.deploy()
		s.resize()
	}
	s.followChecks()
	s.publish()
	s.requestTurn()
	if s.first.machine.State == lifecycle.Removed {
		s.sup.removed(s)
	}
}

func (s *service) close() {
	close(s.quit)
	s.running.Wait()
	s.output.Close()
}
