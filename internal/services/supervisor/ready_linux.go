package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/services/launch"
	"roost/internal/services/lifecycle"
	"roost/internal/services/sockets"
)

// gate controls whether a program's accept calls return clients. It starts closed. While it is
// closed, clients stay in the listener's queue, and the program instead gets readiness check
// connections from a private socket. A check of a running program closes it for one call.
type gate struct {
	open    atomic.Bool
	shunned atomic.Bool                 // closed while working instances accept from the same queue
	probes  atomic.Pointer[probeSocket] // nil unless checks are running

	calls     atomic.Pointer[callSocket] // nil until the program listens
	hasOpened atomic.Bool                // no further calls go to that socket
}

type probeSocket struct {
	*socket
	port int // on 127.0.0.1
}

// state implements launch.Program.Gate.
func (g *gate) state() (open bool, probes syscall.Conn) {
	if s := g.calls.Load(); s != nil {
		if queued, _ := sockets.Queued(s.file); queued > 0 {
			return false, s.file
		}
	}
	queued := 0
	if s := g.probes.Load(); s != nil {
		probes = s.file
		queued, _ = sockets.Queued(probes)
	}
	return g.open.Load() && !g.shunned.Load() && queued == 0, probes
}

// hasQueuedCheck reports whether the program has yet to accept its latest check.
func (p *program) hasQueuedCheck() bool {
	if p.gate == nil {
		return false
	}
	s := p.gate.probes.Load()
	if s == nil {
		return false
	}
	queued, _ := sockets.Queued(s.file)
	return queued > 0
}

// admit opens or closes the program's gate, if it has one.
func (p *program) admit(open bool) {
	if p.gate == nil || p.gate.open.Swap(open) || !open {
		return
	}
	p.gate.hasOpened.Store(true)
	p.wakeForQueued()
}

// wakeForQueued makes a program whose gate has just opened accept the clients that are queued.
func (p *program) wakeForQueued() {
	for _, s := range p.taken {
		if n, _ := sockets.Queued(s.file); n > 0 {
			p.address.wakeAccept(p.taken)
		}
	}
}

const (
	wakeAcceptDelay = 20 * time.Millisecond // delay before the first wakeAccept for a probe that is still queued
	checkTime       = 5 * time.Second       // timeout for one check
)

func hasChecks(r core.Readiness) bool {
	return r.Delay > 0 || r.HTTP != "" || r.Protocol != "" || len(r.Command) > 0
}

// awaitReady sends Listening to the machine once the program's readiness checks have passed.
func (i *instance) awaitReady(p *program) {
	of := i.machine.Service
	ready := func() {
		i.step(lifecycle.Listening{Instance: p.number, Port: of.Port})
		if i.program == p && i.machine.State == lifecycle.Running {
			p.admit(true)
		}
	}
	if !hasChecks(p.ready) {
		ready()
		return
	}
	i.probe(p, func(ctx context.Context, port int, err error) {
		i.warn("skipping readiness checks", err)
		if err != nil || i.checkUntilReady(ctx, p, of, port) {
			i.service.do(ready)
		}
	})
}

// probe calls check in the background, with a port that leads to p and to no other instance. The context
// ends when p exits.
func (i *instance) probe(p *program, check func(ctx context.Context, port int, err error)) {
	port := int(i.relayPort()) // a relayed program is checked where its clients reach it
	i.service.running.Go(func() {
		ctx, cancel := context.WithCancel(context.Background())
		var helpers sync.WaitGroup
		defer helpers.Wait()
		defer cancel()
		helpers.Go(func() {
			select {
			case <-p.ended:
				cancel()
			case <-ctx.Done():
			}
		})
		if p.gate != nil {
			probes, err := openProbeSocket()
			if err != nil {
				check(ctx, 0, err)
				return
			}
			p.gate.probes.Store(probes)
			defer probes.close()
			defer p.gate.probes.CompareAndSwap(probes, nil)
			helpers.Go(func() { wakeAcceptForProbes(ctx, probes, func() { i.wakeForProbe(p) }) })
			port = probes.port
		}
		check(ctx, port, nil)
	})
}

// wakeForProbe makes a program call accept, unless it is asleep or has a reason to call it anyway.
func (i *instance) wakeForProbe(p *program) {
	wake := !p.gate.open.Load()
	if !wake {
		i.service.do(func() {
			wake = i.program == p && i.machine.State == lifecycle.Running && i.queued() == 0
			if wake {
				i.ignoreArrival()
			}
		})
	}
	if wake {
		i.service.do(func() { p.address.wakeAccept(p.taken) })
	}
}

// queued returns the number of clients that no other instance would accept.
func (i *instance) queued() (sum int) {
	for _, s := range i.queue.own(i.program) {
		n, _ := sockets.Queued(s.file)
		sum += n
	}
	return sum
}

func openProbeSocket() (*probeSocket, error) {
	s, err := openSocket(&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}, launch.IPv4, true)
	if err != nil {
		return nil, err
	}
	port, err := s.port()
	if err != nil {
		s.close()
		return nil, err
	}
	return &probeSocket{s, port}, nil
}

// wakeAcceptForProbes makes the program call accept while a probe is queued, since the program polls
// only its listener.
func wakeAcceptForProbes(ctx context.Context, probes *probeSocket, wake func()) {
	for wait := wakeAcceptDelay; sleep(ctx, wait); {
		if n, _ := sockets.Queued(probes.file); n == 0 {
			wait = wakeAcceptDelay
		} else {
			wake()
			wait = min(2*wait, checkTime)
		}
	}
}

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// checkUntilReady repeats the checks with backoff until they pass. It returns false if ctx is done
// first.
func (i *instance) checkUntilReady(ctx context.Context, p *program, of core.Service, port int) bool {
	report := func(why string) {
		i.service.do(func() { i.step(lifecycle.NotReady{Instance: p.number, Why: why}) })
	}
	report("readiness checks have not finished")
	if !sleep(ctx, p.ready.Delay) {
		return false
	}
	for began := time.Now(); ; {
		once, cancel := context.WithTimeout(ctx, checkTime)
		err := p.checkServer(once, p.ready, port)
		if err == nil && len(p.ready.Command) > 0 {
			err = i.checkCommand(once, of, p.ready.Command, port)
		}
		cancel()
		if err == nil {
			return true
		}
		report(err.Error())
		if !sleep(ctx, min(max(time.Since(began)/10, 10*time.Millisecond), 2*time.Second)) {
			return false
		}
	}
}

// checkCommand runs a readiness command as the service's user. ROOST_PORT holds the port on which
// the command can reach the program.
func (i *instance) checkCommand(ctx context.Context, of core.Service, command []string, port int) error {
	credential, environment, err := identity(of)
	if err != nil {
		return err
	}
	fd, err := unix.MemfdCreate("ready", unix.MFD_CLOEXEC)
	if err != nil {
		return err
	}
	output := os.NewFile(uintptr(fd), "output")
	defer output.Close()
	var process *launch.Process
	err = errors.New("the service was removed")
	i.service.do(func() { // do excludes upgrades, during which the command would inherit our descriptors
		process, err = launch.Start(launch.Program{Command: command, Dir: of.Dir, Credential: credential, Output: output,
			Environment: with(environment, []string{fmt.Sprint("ROOST_PORT=", port)})})
	})
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { unix.Kill(-process.PID, unix.SIGKILL) })
	exit := process.Wait()
	if !stop() {
		return fmt.Errorf("%s did not exit within %v", command[0], checkTime)
	}
	if exit.Status == 0 {
		return nil
	}
	text, _ := io.ReadAll(io.NewSectionReader(output, 0, 4<<10))
	if words := lifecycle.ExitReason(string(text)); words != "" {
		return fmt.Errorf("%s %v%s%s", command[0], exit, core.OutputMark, words)
	}
	return fmt.Errorf("%s %v", command[0], exit)
}
