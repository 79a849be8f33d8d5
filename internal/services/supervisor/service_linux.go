package supervisor

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"roost"
	"roost/internal/services/group"
	"roost/internal/services/launch"
	"roost/internal/services/lifecycle"
	"roost/internal/services/sockets"
)

// service does what a lifecycle.Machine decides.
type service struct {
	id      roost.ServiceID
	sup     *supervisor
	output  *output
	work    chan func()
	quit    chan struct{} // closed when the service is gone
	running sync.WaitGroup
	first   *service      // whose further instance it is; nil: it is the first one
	news    chan struct{} // a further instance has changed

	// What follows belongs to the goroutine of run. Others use do.
	machine lifecycle.Machine
	address *address         // of the next instance; supervisor.apply sets it
	program *program         // nil: none runs
	watcher *sockets.Watcher // nil: nobody waits for connections
	status  Status           // as it was told last
	others  others
}

// program is one instance.
type program struct {
	number  int
	address *address
	group   *processes
	process *launch.Process
	saved   launch.Saved  // while the service is on hold
	ended   chan struct{} // closed when no process is left
	taken   []*socket     // of address: it has them, or will soon
	given   bool          // it has one
	listens bool
	told    bool          // SIGTERM was sent
	used    time.Duration // CPU time, when load asked
	still   bool          // frozen for the time of a step
	problem string        // why it can't be given a listener
}

func newService(sup *supervisor, id roost.ServiceID, o *output) *service {
	return &service{id: id, sup: sup, output: o, work: make(chan func()), quit: make(chan struct{}), news: make(chan struct{}, 1)}
}

// run ends when quit is closed.
func (s *service) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		next := s.machine.Next
		if at := s.others.scale.Next; at > 0 && (next == 0 || at < next) {
			next = at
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
			if s.machine.Next > 0 && now() >= s.machine.Next {
				s.step(lifecycle.Tick{})
			} else if s.others.scale.Next > 0 {
				s.changed()
			}
		case <-s.news:
			s.changed()
		case <-s.quit:
			s.unwatch()
			return
		}
	}
}

// do lets run call f, and returns when it has. It returns false if the service is gone.
func (s *service) do(f func()) bool {
	done := make(chan struct{})
	select {
	case s.work <- func() { defer close(done); f() }:
		<-done
		return true
	case <-s.quit:
		return false
	}
}

// now is the time of all machines. It goes on when the process is replaced.
func now() int64 {
	var t unix.Timespec
	unix.ClockGettime(unix.CLOCK_MONOTONIC, &t)
	return t.Nano()
}

func (s *service) step(e lifecycle.Event) {
	s.pass(e)
	for e != nil {
		var answer lifecycle.Event // to a Look or a Start, before anything else happens
		for _, a := range s.machine.Step(now(), e) {
			if next := s.act(a); next != nil {
				answer = next
			}
			if _, failed := answer.(lifecycle.Unfrozen); failed {
				break
			}
		}
		e = answer
	}
	if p := s.program; p != nil && p.still {
		p.still = false
		s.warn("thaw it", p.group.Thaw())
	}
	s.changed()
}

// changed tells who has to know.
func (s *service) changed() {
	if s.first != nil {
		if state := s.machine.State.String(); s.status.State != state {
			s.status.State = state
			select {
			case s.first.news <- struct{}{}:
			default: // it will look anyway
			}
		}
		return
	}
	s.resize()
	s.tell()
	if s.machine.State == lifecycle.Removed {
		s.sup.removed(s)
	}
}

func (s *service) act(a lifecycle.Action) lifecycle.Event {
	p := s.program
	switch a := a.(type) {
	case lifecycle.Start:
		s.unwatch()
		return s.start(a)
	case lifecycle.Freeze:
		if s.machine.Relayed != "" {
			return lifecycle.Unfrozen{Why: "the engine's connections could not wake it"}
		}
		if err := p.group.Freeze(); err != nil {
			return lifecycle.Unfrozen{Why: err.Error()}
		}
	case lifecycle.Thaw:
		s.unwatch()
		s.woken()
		s.warn("thaw it", p.group.Thaw())
		s.status.Took = time.Since(s.status.Woken)
	case lifecycle.Look:
		return s.look()
	case lifecycle.Watch:
		return s.watch()
	case lifecycle.Divert:
		s.unwatch()
		if s.first != nil {
			p.address.divertFrom(p.taken)
		} else if s.machine.Relayed == "" {
			p.address.divert(p.taken)
		}
	case lifecycle.End:
		s.unwatch()
		p.told, p.still = true, false
		s.warn("end it", errors.Join(p.group.End(), p.group.Thaw()))
		if p.group.awaitsContainer() {
			return lifecycle.Unready{}
		}
	case lifecycle.Kill:
		s.warn("kill it", p.group.Kill())
	case lifecycle.Refuse:
		s.status.Retry = a.Retry
	case lifecycle.Log:
		s.sup.log(a.Warn, a.Text)
	}
	return nil
}

func (s *service) woken() {
	s.status.Woken = time.Now()
	s.status.Wakes++
}

// warn tells operators what should not happen.
func (s *service) warn(what string, err error) {
	if err != nil {
		s.sup.log(true, string(s.id)+": "+what+": "+err.Error())
	}
}

func (s *service) start(a lifecycle.Start) lifecycle.Event {
	p := &program{number: a.Instance, address: s.address, ended: make(chan struct{})}
	s.woken()
	if err := s.launch(p, a.Relayed); err != nil {
		if p.group != nil {
			p.group.Remove()
		}
		return lifecycle.Failed{Instance: a.Instance, Why: err.Error(), Relay: s.first == nil && errors.Is(err, launch.ErrNoHandover)}
	}
	s.program = p
	s.attend(p, a.Relayed)
	return nil
}

// killTime is how long a killed process may take to end.
const killTime = 5 * time.Second

func (s *service) launch(p *program, relayed bool) (err error) {
	credential, environment, err := identity(s.machine.Service)
	if err != nil {
		return err
	}
	own, err := group.New(s.sup.groupName(s.id))
	if err != nil {
		return err
	}
	p.group = &processes{Group: own}
	if left, _ := p.group.Processes(); len(left) > 0 { // of a supervisor that was killed
		p.group.Kill()
		if !p.group.Wait(killTime) {
			return fmt.Errorf("%d processes of an earlier instance can't be ended; they may wait for a disk", len(left))
		}
	}
	s.output.begin(credential)
	what := s.describe(p, relayed)
	what.Credential, what.Environment, what.Output, what.Group = credential, append(environment, p.group.Environment()), s.output.write, p.group.Dir()
	if err := s.contain(p, &what); err != nil {
		return err
	}
	if p.process, err = launch.Start(what); err != nil {
		return err
	}
	s.warn("hold its processes together", p.group.Add(p.process.PID))
	s.recordProgram(p)
	return nil
}

// describe is what launch has to know of a program, also of one that runs.
func (s *service) describe(p *program, relayed bool) launch.Program {
	of := s.machine.Service
	what := launch.Program{Command: of.Command, Dir: of.Dir, Port: of.Port, HidePort: int(of.Port) != p.address.host.Port && isNode(of.Command)}
	if !relayed {
		what.Listener = func(f launch.Family) (syscall.Conn, error) { return s.listener(p, f) }
		what.Bound = func(b launch.Bind) { s.bound(p, b) }
	}
	return what
}

// isNode reports whether a program may use the cluster module of node.js, whose workers want to see their own port.
func isNode(command []string) bool {
	return slices.ContainsFunc(command, func(word string) bool {
		return slices.Contains([]string{"node", "nodejs", "npm", "npx", "yarn", "pnpm", "pm2-runtime"}, path.Base(word))
	})
}

var errEnding = errors.New("the program is told to end")

// listener is called when the program binds its port.
func (s *service) listener(p *program, f launch.Family) (file syscall.Conn, err error) {
	err = errEnding
	s.do(func() {
		if state := s.machine.State; state == lifecycle.Draining || state == lifecycle.Ending {
			return
		}
		var taken *socket
		if s.first != nil {
			taken, err = p.address.another(f, p.taken)
		} else {
			taken, err = p.address.listener(f)
		}
		if err != nil {
			return
		}
		file = taken.file
		if !slices.Contains(p.taken, taken) {
			p.taken = append(p.taken, taken)
		}
	})
	return file, err
}

// bound is called before a bind or listen of the program returns. So it accepts nothing before the machine knows that it listens.
func (s *service) bound(p *program, b launch.Bind) {
	if b.Problem == nil && !b.Listens && !b.Given {
		return
	}
	s.do(func() {
		p.given = p.given || b.Given
		switch {
		case errors.Is(b.Problem, errEnding), errors.Is(b.Problem, errOtherFamily):
		case b.Problem != nil:
			if !p.given && p.problem == "" {
				p.problem = b.Problem.Error()
				s.warn("kill it", p.group.Kill())
			}
		case !b.Listens || p.listens || !b.Given && b.Port == s.machine.Service.Port:
		case b.Given && p.told: // it would accept, and then end
			s.warn("kill it", p.group.Kill())
		default:
			s.step(lifecycle.Listening{Instance: p.number, Port: b.Port})
			if p.listens = b.Given; p.listens && s.first == nil && p.address.settle(p.taken, false) {
				s.running.Go(func() { s.settle(p) })
			}
		}
	})
}

// settle gives a program time to bind its second family.
func (s *service) settle(p *program) {
	select {
	case <-time.After(time.Second):
	case <-p.ended:
		return
	}
	s.do(func() {
		if state := s.machine.State; s.program == p && (state == lifecycle.Running || state == lifecycle.Frozen) {
			p.address.settle(p.taken, true)
		}
	})
}

// attend waits for what a program does.
func (s *service) attend(p *program, relayed bool) {
	s.running.Go(func() { s.await(p) })
	if relayed {
		port := s.machine.Service.Port
		s.running.Go(func() { s.seek(p, port) })
	}
}

func (s *service) await(p *program) {
	exit := p.process.Wait()
	e := lifecycle.Ended{Instance: p.number, Status: exit.Status, LastWords: lifecycle.LastWords(s.output.words())}
	if exit.Signal != 0 {
		e.Signal = unix.SignalName(exit.Signal)
	}
	if p.group.awaitsContainer() { // "run --detach" may end before we have heard of it
		p.group.agent.catchUp()
	}
	if left, _ := p.group.Processes(); len(left) > 0 {
		e.Left = len(left)
		s.do(func() { s.ended(p, e) })
		e.Left = 0
	}
	p.group.Wait(-1) // also for one that is not listed any more, but has not quite ended
	s.do(func() { s.ended(p, e) })
}

func (s *service) ended(p *program, e lifecycle.Ended) {
	if e.Left == 0 {
		close(p.ended)
		if s.first != nil {
			p.address.leaveFurther(p.taken)
		} else {
			p.address.leave(p.taken)
		}
		p.group.Remove() // if it can't be, the next instance uses it
		os.Remove(s.runningPath())
		s.program = nil
	}
	switch {
	case p.problem == "":
		s.step(e)
	case e.Left == 0:
		s.step(lifecycle.Failed{Instance: p.number, Why: p.problem, Relay: s.first == nil})
	}
}

// seek waits until a program that has no listener of ours listens. Nobody tells of that, so it asks ever less often.
func (s *service) seek(p *program, port uint16) {
	for pause := 10 * time.Millisecond; !listens(port); pause = min(2*pause, time.Second) {
		select {
		case <-time.After(pause):
		case <-p.ended:
			return
		}
	}
	s.do(func() { s.step(lifecycle.Listening{Instance: p.number, Port: port}) })
}

func (s *service) look() lifecycle.Event {
	seen, err := s.see()
	if err == nil && s.machine.State == lifecycle.Draining && seen.Open+seen.Waiting == 0 {
		// Only the end follows, so it has to be sure. Between two questions to the kernel the program may have accepted a connection, but not
		// while it is frozen. It stays so until it is told to end, or step returns.
		if s.program.still = s.program.group.Freeze() == nil; s.program.still {
			seen, err = s.see()
		}
	}
	if err != nil { // as if it were busy
		s.warn("look at its connections", err)
		return lifecycle.Seen{Open: 1, Unanswered: 1, LastByte: now()}
	}
	return seen
}

// see asks the kernel about the program.
func (s *service) see() (seen lifecycle.Seen, err error) {
	p := s.program
	port := uint16(p.address.host.Port)
	if s.machine.Relayed != "" {
		port = s.machine.Service.Port
	}
	processes, err := p.group.Processes()
	if err != nil || len(processes) == 0 {
		return seen, err
	}
	c, err := sockets.Look(port, processes...)
	if err != nil {
		return seen, err
	}
	seen = lifecycle.Seen{Open: c.Accepted, Unanswered: c.Unanswered, Handshakes: c.Handshakes, CPU: p.group.CPU()}
	if !c.LastByte.IsZero() {
		seen.LastByte = now() - int64(time.Since(c.LastByte))
	}
	switch {
	case s.others.scale.Want > 1: // the service is not silent
		seen.LastByte = now()
	case s.first != nil && s.machine.State != lifecycle.Draining: // connections that nobody has are of other instances
		seen.Handshakes = 0
		if seen.Open == 0 {
			seen.LastByte = 0
		}
	}
	for _, l := range p.taken { // after Look: a handshake may end meanwhile
		if s.machine.State != lifecycle.Draining || l.left > 0 { // else it is the next instance's, too
			n, _ := sockets.Queued(l.file)
			seen.Waiting += n
		}
	}
	return seen, nil
}

// watch waits for connections, and for bytes to a frozen program.
func (s *service) watch() lifecycle.Event {
	s.unwatch()
	var processes []int
	var err error
	if s.program != nil {
		processes, err = s.program.group.Processes()
	}
	files := s.address.files()
	if s.first != nil {
		if s.program == nil { // it does not start again
			return nil
		}
		files = nil
		for _, l := range s.program.taken {
			files = append(files, l.file)
		}
	}
	var w *sockets.Watcher
	if err == nil {
		w, err = sockets.Watch(files, processes)
	}
	switch {
	case err != nil && s.program != nil:
		return lifecycle.Unfrozen{Why: err.Error()}
	case err != nil:
		s.warn("wait for its connections", err)
		return lifecycle.Waiting{} // better than to miss one
	}
	s.watcher = w
	s.running.Go(func() {
		if !w.Wait() {
			return
		}
		s.do(func() {
			if s.watcher == w {
				s.watcher = nil
				s.step(lifecycle.Waiting{})
			}
		})
	})
	return nil
}

func (s *service) unwatch() {
	if s.watcher != nil {
		s.watcher.Close()
		s.watcher = nil
	}
}

// tell tells watchers what has changed.
func (s *service) tell() {
	m, old, o := &s.machine, s.status, &s.others
	s.status = Status{ID: s.id, State: m.State.String(), Since: s.sup.time(m.Since), Starts: m.Instance, Started: s.sup.time(m.Started),
		Woken: old.Woken, Wakes: old.Wakes, Took: old.Took, Problem: m.Problem, Refusing: m.Refusing, Retry: old.Retry, Relayed: m.Relayed, Address: s.address.String(), Port: m.Service.Port,
		Connections: m.Open, Instances: o.running}
	if s.program != nil {
		s.status.Instances++
	}
	if o.serving && m.State != lifecycle.Frozen { // then it does not matter what the first one does
		s.status.State, s.status.Refusing = lifecycle.Running.String(), false
	}
	s.status.Problem = cmp.Or(m.Problem, o.problem)
	if m.State == lifecycle.Running && old.State == lifecycle.Starting.String() {
		s.status.Took = time.Since(old.Woken)
	}
	old.Connections = m.Open // alone it is no news
	if s.status != old {
		s.sup.tell(s.status)
	}
}

// current returns the state with what has to be looked up.
func (s *service) current() (status Status, ok bool) {
	ok = s.do(func() {
		status = s.status
		if p := s.program; p != nil {
			processes, _ := p.group.Processes()
			status.Processes, status.CPU, status.Memory = len(processes), p.group.CPU(), p.group.Memory()
		}
		if len(s.others.all) > 0 {
			s.addOthers(&status)
		}
	})
	return status, ok
}
