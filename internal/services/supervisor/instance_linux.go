package supervisor

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/services/lifecycle"
	"roost/internal/services/sockets"
)

// instance carries out the decisions of a lifecycle.Machine. It runs one program at a time.
type instance struct {
	id      core.ServiceID
	service *service
	queue   queue
	machine lifecycle.Machine
	program *program         // nil if no program is running
	watcher *sockets.Watcher // nil unless waiting for connections
	wakes   wakes
	retry   time.Duration // Retry-After value for refused clients

	slot     core.ServiceID // see name; empty if it is id
	succeeds bool           // it is the successor of a deployment, and gets no connections yet
}

// name returns the name of the instance's control group and files. Unlike id, it is unique.
func (i *instance) name() core.ServiceID { return cmp.Or(i.slot, i.id) }

// leads reports whether the instance is the first, or may become it.
func (i *instance) leads() bool { return i == i.service.first || i.succeeds }

// wakes describes the starts and thaws of an instance.
type wakes struct {
	count  int
	last   time.Time
	took   time.Duration
	client string // client that caused the last wake; empty if none
}

func (i *instance) step(e lifecycle.Event) {
	before := i.machine.State
	failure := i.machine.Failing()
	shunned := i.machine.Shunned()
	old := i.machine.Service
	for e != nil {
		var answer lifecycle.Event // an action's response, delivered before any other event
		for _, a := range i.machine.Step(now(), e) {
			if next := i.act(a); next != nil {
				answer = next
			}
			if _, failed := answer.(lifecycle.Unfrozen); failed {
				break
			}
		}
		e = answer
	}
	if p := i.program; p != nil && p.brieflyFrozen {
		p.brieflyFrozen = false
		i.warn("failed to thaw the program", p.group.Thaw())
	}
	if of := &i.machine.Service; i.program != nil && (of.StopTimeout != old.StopTimeout || !slices.Equal(of.DependsOn, old.DependsOn)) {
		i.recordProgram(i.program)
	}
	if overdue, ok := i.machine.TakeStop(); ok {
		i.service.status.Killed = overdue
	}
	if before == lifecycle.Starting && i.machine.State == lifecycle.Running {
		i.watchArrivals()
		i.wakes.took = time.Since(i.wakes.last)
	}
	verdictChanged := i.machine.Failing() != failure || i.machine.Shunned() != shunned
	if i == i.service.first || i.machine.State != before || verdictChanged {
		i.service.changed = true
	}
}

func (i *instance) act(a lifecycle.Action) lifecycle.Event {
	p := i.program
	switch a := a.(type) {
	case lifecycle.Start:
		i.unwatch()
		i.woken()
		return i.start(a)
	case lifecycle.Freeze:
		return i.freeze()
	case lifecycle.Thaw:
		i.unwatch()
		i.woken()
		i.warn("failed to thaw the program", p.group.Thaw())
		i.wakes.took = time.Since(i.wakes.last)
	case lifecycle.Observe:
		return i.look()
	case lifecycle.Check:
		i.check(a)
	case lifecycle.Watch:
		return i.watch()
	case lifecycle.KeepAlive:
		processes, _ := p.group.Processes()
		sockets.KeepAlive(i.port(), processes...)
	case lifecycle.Divert:
		i.unwatch()
		i.refuseOwnCalls()
		p.unwatchArrivals()
		if i.machine.Relayed == "" {
			i.queue.divert(p)
		}
		i.service.diverted = time.Now()
	case lifecycle.End:
		i.unwatch()
		i.refuseOwnCalls()
		p.terminating = true
		p.brieflyFrozen = false
		p.publishTaken()
		i.end(p)
		if p.group.awaitsContainer() {
			return lifecycle.Unready{}
		}
	case lifecycle.Kill:
		i.kill()
	case lifecycle.Refuse:
		i.retry = a.Retry
	case lifecycle.Log:
		if !i.succeeds || i.machine.Failures == 0 { // the deployment reports the failure, and has its own backoff
			i.service.sup.log(a.Warn, a.Text)
		}
	}
	return nil
}

// kill kills the program. A command that we may not signal, such as "sudo docker run", exits when its
// container is removed.
func (i *instance) kill() {
	p := i.program
	err := p.group.Kill()
	if p.group.published == nil {
		i.warn("failed to kill the program", err)
		return
	}
	i.service.running.Go(func() { i.removeUnjoined(p) })
}

func (i *instance) log(warn bool, text string) { i.service.sup.log(warn, string(i.id)+": "+text) }

// warn logs an unexpected error.
func (i *instance) warn(operation string, err error) {
	if err != nil {
		i.log(true, operation+": "+err.Error())
	}
}

func (i *instance) freeze() lifecycle.Event {
	if i.machine.Relayed != "" {
		return lifecycle.Unfrozen{Why: "connections forwarded by the balancer would not wake it"}
	}
	if name := watchdog(i.program); name != "" {
		return lifecycle.Unfrozen{Why: name + ` kills workers that were frozen; set "freeze: off"`}
	}
	if err := i.program.group.Freeze(); err != nil {
		return lifecycle.Unfrozen{Why: err.Error()}
	}
	return nil
}

// port returns the local port of the program's connections. For a published container, it is that of
// the balancer's connections to its clients.
func (i *instance) port() uint16 {
	if i.machine.Relayed != "" && i.program.group.published == nil {
		return i.machine.Service.Port
	}
	return i.program.address.port()
}
