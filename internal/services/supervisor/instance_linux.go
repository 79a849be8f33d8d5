package supervisor

import (
	"cmp"
	"errors"
	"slices"
	"syscall"
	"time"

	"roost"
	"roost/internal/services/lifecycle"
	"roost/internal/services/sockets"
)

// instance carries out the decisions of a lifecycle.Machine. It runs one program at a time.
type instance struct {
	id      roost.ServiceID
	service *service
	queue   queue
	machine lifecycle.Machine
	program *program         // nil: none runs
	watcher *sockets.Watcher // nil: nobody waits for connections
	wakes   wakes
	retry   time.Duration // for the clients that are refused
}

// wakes describes the starts and thaws of an instance.
type wakes struct {
	count  int
	last   time.Time
	took   time.Duration
	client string // that caused the last one; "": none did
}

func (i *instance) step(e lifecycle.Event) {
	before := i.machine.State
	for e != nil {
		var answer lifecycle.Event // to a Look or a Start, before anything else happens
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
	if p := i.program; p != nil && p.still {
		p.still = false
		i.warn("thaw it", p.group.Thaw())
	}
	if before == lifecycle.Starting && i.machine.State == lifecycle.Running {
		i.wakes.took = time.Since(i.wakes.last)
	}
	if i == i.service.first || i.machine.State != before {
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
		i.warn("thaw it", p.group.Thaw())
		i.wakes.took = time.Since(i.wakes.last)
	case lifecycle.Look:
		return i.look()
	case lifecycle.Watch:
		return i.watch()
	case lifecycle.KeepAlive:
		processes, _ := p.group.Processes()
		sockets.KeepAlive(i.port(), processes...)
	case lifecycle.Divert:
		i.unwatch()
		if i.machine.Relayed == "" {
			i.queue.divert(p)
		}
	case lifecycle.End:
		i.unwatch()
		p.told, p.still = true, false
		i.warn("end it", errors.Join(p.group.End(), p.group.Thaw()))
		if p.group.awaitsContainer() {
			return lifecycle.Unready{}
		}
	case lifecycle.Kill:
		i.warn("kill it", p.group.Kill())
	case lifecycle.Refuse:
		i.retry = a.Retry
	case lifecycle.Log:
		i.service.sup.log(a.Warn, a.Text)
	}
	return nil
}

func (i *instance) woken() {
	i.wakes.count++
	i.wakes.last, i.wakes.client = time.Now(), ""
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
		return lifecycle.Unfrozen{Why: "the engine's connections could not wake it"}
	}
	if name := watchdog(i.program); name != "" {
		return lifecycle.Unfrozen{Why: name + ` kills workers that were frozen; set "freeze: off"`}
	}
	if err := i.program.group.Freeze(); err != nil {
		return lifecycle.Unfrozen{Why: err.Error()}
	}
	return nil
}

// port returns the local port of the program's connections.
func (i *instance) port() uint16 {
	if i.machine.Relayed != "" {
		return i.machine.Service.Port
	}
	return i.program.address.port()
}

func (i *instance) look() lifecycle.Event {
	seen, err := i.see()
	if err == nil && i.machine.State == lifecycle.Draining && seen.Open+seen.Waiting == 0 {
		// Only the end follows, so it has to be sure. Between two questions to the kernel the program may have accepted a connection, but not
		// while it is frozen. It stays so until it is told to end, or step returns.
		if i.program.still = i.program.group.Freeze() == nil; i.program.still {
			seen, err = i.see()
		}
	}
	if err != nil { // as if it were busy
		i.warn("look at its connections", err)
		return lifecycle.Seen{Open: 1, Unanswered: 1, LastByte: now()}
	}
	return seen
}

// see asks the kernel about the program.
func (i *instance) see() (seen lifecycle.Seen, err error) {
	s, p, drains := i.service, i.program, i.machine.State == lifecycle.Draining
	processes, err := p.group.Processes()
	if err != nil || len(processes) == 0 {
		return seen, err
	}
	c, err := sockets.Look(i.port(), processes...)
	if err != nil {
		return seen, err
	}
	seen = lifecycle.Seen{Open: c.Accepted, Unanswered: c.Unanswered, Handshakes: c.Handshakes, CPU: p.group.CPU(), Client: c.Latest, Uploaded: c.Uploaded}
	if !c.LastByte.IsZero() {
		seen.LastByte = now() - int64(time.Since(c.LastByte))
	}
	if i == s.first {
		if !drains && (s.scale.Want > 1 || slices.ContainsFunc(s.others, (*instance).shares)) { // the others need its sockets
			seen.LastByte = now()
		}
	} else if !drains || i.shares() { // connections that it does not have are for other instances
		seen.Handshakes = 0
		if seen.Open == 0 {
			seen.LastByte = 0
		}
	}
	for _, l := range i.queue.own(p) { // after Look: a handshake may end meanwhile
		if !drains || l.left > 0 { // else it is the next instance's, too
			n, _ := sockets.Queued(l.file)
			seen.Waiting += n
		}
	}
	return seen, nil
}

// watch waits for connections, and for bytes to a frozen program.
func (i *instance) watch() lifecycle.Event {
	i.unwatch()
	s := i.service
	var files []syscall.Conn
	if i == s.first {
		files = s.address.files()
	} else if i.program == nil { // only resize starts it again
		return nil
	} else {
		for _, l := range i.program.taken {
			files = append(files, l.file)
		}
	}
	var processes []int
	var err error
	if i.program != nil {
		processes, err = i.program.group.Processes()
	}
	var w *sockets.Watcher
	if err == nil {
		w, err = sockets.Watch(files, processes)
	}
	switch {
	case err != nil && i.program != nil:
		return lifecycle.Unfrozen{Why: err.Error()}
	case err != nil:
		i.warn("wait for its connections", err)
		return lifecycle.Waiting{} // better than to miss one
	}
	i.watcher = w
	s.running.Go(func() {
		if !w.Wait() {
			return
		}
		s.do(func() {
			if i.watcher == w {
				i.watcher = nil
				i.wakeForClient()
			}
		})
	})
	return nil
}

// wakeForClient starts or thaws the program. It looks the client up afterwards, so that the client does not wait for that.
func (i *instance) wakeForClient() {
	stopped := i.machine.State == lifecycle.Stopped
	i.step(lifecycle.Waiting{})
	port := i.service.address.port()
	if waiters, _ := sockets.Waiters(port); len(waiters) > 0 {
		i.wakes.client = slices.MaxFunc(waiters, func(a, b sockets.Waiter) int { return cmp.Compare(a.For, b.For) }).Client.String()
	} else if i.program != nil { // it was faster
		processes, _ := i.program.group.Processes()
		c, _ := sockets.Look(port, processes...)
		i.wakes.client = c.Latest
	}
	if stopped && i.wakes.client != "" {
		i.log(false, "started by a connection from "+i.wakes.client)
	}
}

func (i *instance) unwatch() {
	if i.watcher != nil {
		i.watcher.Close()
		i.watcher = nil
	}
}
