package supervisor

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/services/group"
	"roost/internal/services/launch"
	"roost/internal/services/lifecycle"
	"roost/internal/services/sockets"
)

// program is one run of a service's command.
type program struct {
	number        int
	address       *address
	group         *processes
	process       *launch.Process
	ready         core.Readiness            // as configured when the program started
	hidePort      bool                      // as in launch.Program
	gate          *gate                     // nil if its accept calls are not intercepted
	saved         launch.Saved              // set while the service is on hold
	ended         chan struct{}             // closed when no process is left
	taken         []*socket                 // sockets of address that it holds or is about to get
	asked         map[*socket]launch.Family // family requested for each socket; empty after an upgrade
	given         bool                      // it has received one of the sockets
	noSocket      bool                      // it is a successor, and no socket could be opened for it
	listens       bool
	terminating   bool          // its stop has begun
	awaitsSignal  bool          // its container is terminating, but the engine has yet to name the signal
	used          time.Duration // CPU time at the last call of load
	brieflyFrozen bool          // frozen until the current step returns
	problem       string        // why it was killed during startup
	again         bool          // the next start will avoid that problem
	notice        string        // a limitation to show to operators while it runs

	arrivals   atomic.Pointer[sockets.Arrivals] // see watchArrivals
	ownCalls   ownCalls
	ownSockets atomic.Pointer[[]*socket] // see publishTaken
	wantsHost  atomic.Bool               // its HTTP check has passed only with Readiness.Host
}

func (i *instance) start(a lifecycle.Start) lifecycle.Event {
	s := i.service
	of := &i.machine.Service
	p := &program{number: a.Instance, address: s.address, ended: make(chan struct{}), asked: map[*socket]launch.Family{}}
	if a.Relayed {
		s.sup.selfCalls.yield(of.Port)
	} else {
		p.hidePort = of.Port != p.address.port() && s.traits.needHiddenPort(of.Command)
		if hasChecks(of.Ready) || i.shares() {
			p.gate = new(gate)
		}
	}
	p.ready = of.Ready
	if err := i.launch(p, a.Relayed); err != nil {
		if p.group != nil {
			p.group.Remove()
		}
		return lifecycle.Failed{Instance: a.Instance, Why: err.Error(), Relay: i.leads() && errors.Is(err, launch.ErrNoHandover)}
	}
	i.program = p
	i.monitorProgram(p, a.Relayed)
	return nil
}

// killTime is how long a killed process may take to exit.
const killTime = 5 * time.Second

func (i *instance) launch(p *program, relayed bool) (err error) {
	s := i.service
	credential, environment, err := identity(i.machine.Service)
	if err != nil {
		return err
	}
	own, err := group.New(s.sup.groupName(i.name()))
	if err != nil {
		return err
	}
	p.group = &processes{Group: own}
	if left, _ := p.group.Processes(); len(left) > 0 { // left over from a killed supervisor
		p.group.Kill()
		if !p.group.Wait(killTime) {
			return fmt.Errorf("cannot kill %d processes of an earlier instance; they may be blocked on disk I/O", len(left))
		}
	}
	s.output.Begin(credential)
	what := i.describe(p, relayed)
	what.Credential = credential
	what.Environment = append(environment, p.group.Environment())
	what.Output = s.output.Pipe()
	what.Group = p.group.Dir()
	if err := i.contain(p, &what); err != nil {
		return err
	}
	p.process, err = launch.Start(what)
	if err != nil {
		return err
	}
	i.warn("failed to add the program to its control group", p.group.Add(p.process.PID))
	i.recordProgram(p)
	return nil
}

// describe returns the launch.Program for p, for starting it or for resuming it after an upgrade.
func (i *instance) describe(p *program, relayed bool) launch.Program {
	of := i.machine.Service
	what := launch.Program{Command: of.Command, Dir: of.Dir, Port: of.Port, HidePort: p.hidePort, Shares: i.shares()}
	if relayed {
		return what
	}
	what.Listener = func(f launch.Family) (file syscall.Conn, err error) {
		err = errShuttingDown
		i.service.do(func() { file, err = i.listener(p, f) })
		return file, err
	}
	what.Bound = func(b launch.Bind) {
		if b.Problem != nil || b.Listens || b.Given || b.Unused.IsValid() {
			i.service.do(func() { i.bound(p, b) })
		}
	}
	what.Raised = func() {
		if container := p.group.container.Load(); container != nil {
			i.warn("failed to stop the container", container.KillUnlessHandled())
		}
	}
	if p.gate != nil {
		what.Gate = p.gate.state
	}
	return what
}

var errShuttingDown = errors.New("the program is being stopped")

// listener is called when the program binds its port.
func (i *instance) listener(p *program, f launch.Family) (syscall.Conn, error) {
	if state := i.machine.State; state == lifecycle.Draining || state == lifecycle.Ending || p.again {
		return nil, errShuttingDown
	}
	if s := i.service; !p.given && i.machine.Service.Port != p.address.port() {
		checker := findPortChecker(p)
		s.learn(func(t *traits) { t.ChecksPort = checker != "" })
		if checker != "" && !p.hidePort { // the filter of a running program cannot be changed
			p.problem = fmt.Sprintf("uses %s; restarting it so that it reads back its own port", checker)
			p.again = true
			i.warn("failed to kill the program", p.group.Kill())
			return nil, errShuttingDown
		}
	}
	taken, err := i.queue.socket(p, f)
	if err != nil {
		if i.succeeds && !errors.Is(err, launch.ErrUnused) {
			p.noSocket = true
			i.service.changed = true
		}
		return nil, err
	}
	if !slices.Contains(p.taken, taken) {
		p.taken = append(p.taken, taken)
	}
	p.asked[taken] = f
	p.publishTaken()
	return taken.file, nil
}

// held returns the sockets that a program still has open, and the families that it requested for
// them. Some programs first bind their port only to test whether it is free.
func (p *program) held() (open []*socket, families []launch.Family) {
	if len(p.taken) == 0 {
		return nil, nil
	}
	processes, _ := p.group.Processes()
	for _, s := range p.taken {
		if !s.released && !sockets.Holds(s.file, processes) {
			continue
		}
		open = append(open, s)
		if family, ok := p.asked[s]; ok {
			families = append(families, family)
		}
	}
	slices.Sort(families)
	return open, families
}

// bound is called before a bind or listen call of the program returns. The program therefore cannot
// accept a connection before the machine has received Listening.
func (i *instance) bound(p *program, b launch.Bind) {
	p.given = p.given || b.Given
	if b.Replaced != nil {
		i.service.sup.selfCalls.addContainer(p, b.Replaced)
	}
	switch {
	case errors.Is(b.Problem, errShuttingDown):
	case b.Problem != nil:
		if !p.given && p.problem == "" {
			p.problem = b.Problem.Error()
			i.warn("failed to kill the program", p.group.Kill())
		}
	case b.Unused.IsValid():
		i.log(false, fmt.Sprintf("receives no connections on its socket for %s; it is reachable only at %s", b.Unused, p.address))
	case b.Listens && b.Given && p.listens:
		i.settleSoon(p)
	case !b.Listens || p.listens || (!b.Given && b.Port == i.machine.Service.Port):
	case !b.Given:
		i.step(lifecycle.Listening{Instance: p.number, Port: b.Port})
	case p.terminating: // it would accept connections and then exit
		i.warn("failed to kill the program", p.group.Kill())
	default:
		p.listens = true
		if port := i.machine.Service.Port; i == i.service.first && port != p.address.port() && isApache(p) {
			i.log(true, fmt.Sprintf("Apache sees port %d on its connections, so it skips <VirtualHost *:%d>; write <VirtualHost *>, or let it listen on %[1]d",
				p.address.port(), port))
		}
		i.listening(p)
	}
}

// listening is called after the program's first listen call, and again after an upgrade of the
// supervisor.
func (i *instance) listening(p *program) {
	s := i.service
	p.publishTaken()
	i.warn("failed to open a socket for the program's calls to itself", i.openCallSocket(p))
	if port := i.machine.Service.Port; port != p.address.port() {
		if err := s.sup.selfCalls.add(p, port); err != nil {
			i.log(false, fmt.Sprintf("cannot connect to itself at localhost:%d, only at %s: %v", port, p.address, err))
		}
	}
	if p.group.docker {
		s.running.Go(func() { p.group.stopSignal() }) // the engine may be gone at a shutdown
	}
	i.settleSoon(p)
	if i.succeeds && !hasChecks(p.ready) {
		used := p.group.CPU()
		s.running.Go(func() { i.awaitLoaded(p, used) })
	} else if i.machine.State == lifecycle.Starting {
		i.awaitReady(p)
	}
}

// settleSoon calls settle when the program has had time to bind its other family.
func (i *instance) settleSoon(p *program) {
	if i != i.service.first || !p.address.isWildcard() {
		return
	}
	wait := p.address.settleTime(p.taken)
	i.service.running.Go(func() {
		select {
		case <-time.After(wait):
			i.service.do(func() { i.settle(p) })
		case <-p.ended:
		}
	})
}

// settle closes the sockets of the families that the program does not use.
func (i *instance) settle(p *program) {
	if i.program != p || i.machine.State == lifecycle.Draining || i.machine.State == lifecycle.Ending {
		return
	}
	s := i.service
	open, families := p.held()
	if len(open) == 0 {
		return
	}
	if len(families) > 0 {
		s.learn(func(t *traits) { t.Families = families })
	}
	narrowed := p.address.settle(open, families)
	p.taken = open
	if narrowed && p.notice == "" {
		const text = "refuses IPv6 clients until its next start, because IPv4 clients were already waiting when it first started; restart it to serve both"
		matters := hasGlobalIPv6()
		if matters {
			p.notice = text
			s.changed = true
		}
		i.log(matters, text)
	}
}

// monitorProgram starts goroutines that wait for the program to exit and, if it is relayed, to
// listen.
func (i *instance) monitorProgram(p *program, relayed bool) {
	i.service.running.Go(func() { i.await(p) })
	if p.group.published != nil {
		i.monitorPublished(p)
	} else if relayed {
		port := i.machine.Service.Port
		i.service.running.Go(func() { i.awaitRelayedListen(p, port) })
	}
}

func (i *instance) await(p *program) {
	s := i.service
	exit := p.process.Wait()
	e := lifecycle.Ended{Instance: p.number, Status: exit.Status, ExitReason: lifecycle.ExitReason(s.output.Last())}
	if exit.Signal != 0 {
		e.Signal = unix.SignalName(exit.Signal)
	}
	i.removeUnjoined(p)
	if left, _ := p.group.Processes(); len(left) > 0 {
		e.Left = len(left)
		s.do(func() { i.ended(p, e) })
		e.Left = 0
	}
	p.group.Wait(-1) // also waits for a process that is unlisted but still exiting
	s.do(func() { i.ended(p, e) })
}

func (i *instance) ended(p *program, e lifecycle.Ended) {
	if e.Left > 0 {
		if p.problem == "" {
			i.step(e)
		}
		return
	}
	close(p.ended)
	p.unwatchArrivals()
	i.service.sup.selfCalls.remove(p)
	p.group.Remove() // on failure, the next instance reuses the cgroup
	os.Remove(i.runningPath())
	i.program = nil
	i.service.changed = true
	if p.problem == "" {
		i.step(e)
	} else {
		i.step(lifecycle.Failed{Instance: p.number, Why: p.problem, Again: p.again, Relay: i.leads()})
	}
	i.queue.leave(p, i.program)
}

// awaitRelayedListen waits until a relayed program, which does not have our listener, is listening.
// The kernel sends no notification for that, so seek polls with backoff.
func (i *instance) awaitRelayedListen(p *program, port uint16) {
	for pause := 10 * time.Millisecond; !listens(port); pause = min(2*pause, time.Second) {
		select {
		case <-time.After(pause):
		case <-p.ended:
			return
		}
	}
	i.service.do(func() { i.awaitReady(p) })
}
