package supervisor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"roost"
	"roost/internal/services/group"
	"roost/internal/services/launch"
	"roost/internal/services/lifecycle"
)

const (
	stateVariable = "ROOST_SUPERVISOR_STATE" // the descriptor of a file in memory with a state
	askVariable   = "ROOST_SUPERVISOR_ASK"   // a stateFormat: can this binary go on with it?
	stateFormat   = 2                        // grows when an older version couldn't go on
	aloneFormat   = 1                        // of a state in which no service has further instances
	yes           = "roost can take over\n"
	askTime       = 10 * time.Second
)

// state is a supervisor on its way through execve. Descriptors are numbers that stay open. Fields may be added.
type (
	state struct {
		Lock, Listener, Caller int
		Addresses              []savedAddress
		Services               []savedService
		Forwards               []savedForward
	}
	savedAddress struct {
		Key, Text string
		Port      int
		Sockets   []savedSocket
		Known     map[launch.Family]bool
	}
	savedSocket struct {
		FD              int
		Family          launch.Family
		Left            int64
		Cookie          uint64
		Front, Released bool
		Takes           bool
	}
	savedService struct {
		ID      roost.ServiceID
		Key     string // "": it is not wanted any more
		Address int
		Machine lifecycle.Machine
		Status  Status
		Output  [2]int
		Tail    []byte
		Last    int
		Program *savedProgram
		Scale   lifecycle.Scale
		Others  []savedService // further instances, which have no output of their own
	}
	savedProgram struct {
		Number, Address      int
		Container            *savedContainer
		Process              launch.Saved
		Group                group.Saved
		Taken                []int
		Given, Listens, Told bool
		Problem              string
		Used                 time.Duration
	}
)

// upgrade replaces the process. It only returns if that fails, and then all goes on.
func (s *supervisor) upgrade(c *conn, path string) error {
	s.calls.RLock()
	format := s.format()
	s.calls.RUnlock()
	path, err := exec.LookPath(path)
	if err == nil {
		err = canTakeOver(path, format) // others are answered meanwhile
	}
	s.calls.Lock()
	defer s.calls.Unlock()
	if now := s.format(); err == nil && now > format {
		err = canTakeOver(path, now)
	}
	if err != nil {
		return fmt.Errorf("%w; the supervisor stays as it is", err)
	}
	if s.ending {
		return errors.New("the supervisor ends")
	}

	var held []func()
	defer func() {
		for _, release := range held {
			release()
		}
	}()
	for _, v := range s.services {
		held = append(held, v.hold())
		for _, x := range v.others.all { // v does not change them now
			held = append(held, x.hold())
		}
		v.output.mu.Lock() // what is in the pipe is left for the next process
		held = append(held, v.output.mu.Unlock)
	}
	s.forwards.hurry.Store(true)
	defer s.forwards.hurry.Store(false)
	s.forwards.emptying.Wait() // a second at most
	s.forwards.gate.Lock()
	forwards := s.forwards.interrupt()
	var kept []int
	defer func() {
		for _, fd := range kept {
			unix.CloseOnExec(fd)
		}
		s.forwards.gate.Unlock()
		for _, f := range forwards {
			s.forwards.run(f)
		}
	}()
	keep := func(fd int) {
		kept = append(kept, fd)
		unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0)
	}
	text, err := json.Marshal(s.save(c, forwards, keep))
	if err != nil {
		return err
	}
	memory, err := unix.MemfdCreate("roost supervisor", 0)
	if err != nil {
		return err
	}
	file := os.NewFile(uintptr(memory), "state")
	defer file.Close()
	if _, err := file.Write(text); err != nil {
		return err
	}
	err = syscall.Exec(path, os.Args, with(os.Environ(), []string{stateVariable + "=" + strconv.Itoa(memory)}))
	return fmt.Errorf("run %s: %w", path, err)
}

// format returns what a binary has to know that takes over.
func (s *supervisor) format() int {
	format := aloneFormat
	for _, v := range s.services {
		v.do(func() {
			if v.machine.Service.Max > 1 || len(v.others.all) > 0 {
				format = stateFormat
			}
		})
	}
	return format
}

// canTakeOver asks a binary, as another one would end all services.
func canTakeOver(path string, format int) error {
	ctx, cancel := context.WithTimeout(context.Background(), askTime)
	defer cancel()
	c := exec.CommandContext(ctx, path, os.Args[1:]...)
	c.Env = with(os.Environ(), []string{askVariable + "=" + strconv.Itoa(format)})
	c.WaitDelay = time.Second
	output, err := c.Output()
	if err != nil || !strings.HasSuffix(string(output), yes) {
		return fmt.Errorf("%s can't take over the services of this version (%v)", path, err)
	}
	return nil
}

// asked answers canTakeOver.
func asked() bool {
	format, err := strconv.Atoi(os.Getenv(askVariable))
	if err == nil && format <= stateFormat {
		io.WriteString(os.Stdout, yes)
	}
	return os.Getenv(askVariable) != ""
}

// hold stops a service between two steps, until release is called. Its program runs on, but its calls of bind and listen wait.
func (s *service) hold() (release func()) {
	for {
		var p *program
		s.do(func() { p = s.program })
		if p != nil {
			p.group.agent.hold()
			p.saved = p.process.Saved() // meanwhile run answers what the program asks
		}
		same, resume := make(chan bool), make(chan struct{})
		s.running.Go(func() {
			s.do(func() {
				same <- s.program == p
				<-resume
			})
		})
		release = func() {
			close(resume)
			if p != nil {
				p.process.Continue()
				p.group.agent.release()
			}
		}
		if <-same {
			return release
		}
		release()
	}
}

func (s *supervisor) save(c *conn, forwards []*forward, keep func(int)) state {
	number := func(f syscall.Conn) int {
		n := -1
		if raw, err := f.SyscallConn(); err == nil && raw.Control(func(fd uintptr) { n = int(fd) }) == nil {
			keep(n)
		}
		return n
	}
	saved := state{Lock: number(s.lock), Listener: number(s.listener), Caller: number(c)}
	places := map[*address]int{}
	place := func(a *address) int {
		if i, ok := places[a]; ok {
			return i
		}
		places[a] = len(saved.Addresses)
		to := savedAddress{Text: a.text, Port: a.host.Port, Known: a.known}
		for _, list := range a.all {
			for _, l := range list {
				entry := savedSocket{FD: -1, Family: l.family, Left: l.left, Cookie: l.cookie, Front: a.front[l.family] == l, Released: l.released, Takes: l.takes}
				if !l.released {
					entry.FD = number(l.file)
				}
				to.Sockets = append(to.Sockets, entry)
			}
		}
		saved.Addresses = append(saved.Addresses, to)
		return places[a]
	}
	for key, a := range s.addresses {
		i := place(a)
		saved.Addresses[i].Key = key
	}
	instance := func(v *service) savedService {
		to := savedService{ID: v.id, Address: place(v.address), Machine: v.machine, Status: v.status}
		if p := v.program; p != nil {
			to.Program = &savedProgram{Number: p.number, Address: place(p.address), Process: p.saved, Group: p.group.Saved(),
				Given: p.given, Listens: p.listens, Told: p.told, Problem: p.problem, Used: p.used}
			for _, l := range p.taken {
				if !l.released {
					to.Program.Taken = append(to.Program.Taken, number(l.file))
				}
			}
			to.Program.Container = p.group.save(number)
		}
		return to
	}
	for id, v := range s.services {
		to := instance(v)
		to.Key, to.Scale = s.keys[id], v.others.scale
		to.Output, to.Tail, to.Last = [2]int{number(v.output.read), number(v.output.write)}, v.output.tail, v.output.last
		for _, x := range v.others.all {
			to.Others = append(to.Others, instance(x))
		}
		saved.Services = append(saved.Services, to)
	}
	for _, f := range forwards {
		saved.Forwards = append(saved.Forwards, f.save(keep))
	}
	return saved
}

// resume goes on where the process before has stopped. It returns the client that wanted it.
func (s *supervisor) resume() (*conn, error) {
	number, err := strconv.Atoi(os.Getenv(stateVariable))
	if err != nil {
		return nil, nil
	}
	os.Unsetenv(stateVariable)
	unix.CloseOnExec(number)
	file := os.NewFile(uintptr(number), "state")
	defer file.Close()
	var saved state
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	if err := json.NewDecoder(file).Decode(&saved); err != nil {
		return nil, err
	}
	open := func(fd int, name string) *os.File {
		unix.CloseOnExec(fd)
		return os.NewFile(uintptr(fd), name)
	}

	s.lock = open(saved.Lock, "state directory")
	listens := open(saved.Listener, "supervisor")
	listener, err := net.FileListener(listens)
	if err != nil {
		return nil, err
	}
	listens.Close()
	s.listener = listener.(*net.UnixListener)
	s.listener.SetUnlinkOnClose(false)

	var places []*address
	taken := map[int]*socket{}
	for _, from := range saved.Addresses {
		a, err := newAddress(from.Text, &s.forwards)
		if err != nil {
			return nil, err
		}
		a.host.Port = from.Port
		maps.Copy(a.known, from.Known)
		for _, f := range from.Sockets {
			l := &socket{family: f.Family, left: f.Left, cookie: f.Cookie, released: f.Released, takes: f.Takes}
			if f.FD >= 0 {
				unix.CloseOnExec(f.FD)
				l.file = &descriptor{fd: f.FD}
				taken[f.FD] = l
			}
			a.all[f.Family] = append(a.all[f.Family], l)
			if f.Front {
				a.front[f.Family] = l
			}
		}
		places = append(places, a)
		if from.Key != "" {
			s.addresses[from.Key] = a
		}
	}
	for _, f := range saved.Forwards {
		s.forwards.resume(f)
	}
	var all []*service
	instance := func(from savedService, o *output, first *service) (v *service, err error) {
		v = newService(s, from.ID, o)
		v.machine, v.status, v.address, v.first = from.Machine, from.Status, places[from.Address], first
		all = append(all, v)
		if f := from.Program; f != nil {
			p := &program{number: f.Number, address: places[f.Address], ended: make(chan struct{}), given: f.Given, listens: f.Listens, told: f.Told, problem: f.Problem, used: f.Used}
			for _, fd := range f.Taken {
				p.taken = append(p.taken, taken[fd])
			}
			if p.group, err = v.resumeProcesses(p, f.Group, f.Container); err != nil {
				return nil, err
			}
			if p.process, err = launch.Resume(f.Process, v.describe(p, v.machine.Relayed != "")); err != nil {
				return nil, err
			}
			v.program = p
			v.attend(p, v.machine.Relayed != "" && v.machine.State == lifecycle.Starting)
			if p.listens && first == nil { // perhaps for less than a second
				v.running.Go(func() { v.settle(p) })
			}
		}
		return v, nil
	}
	for _, from := range saved.Services {
		o, err := openOutput(s.o.State, from.ID, from.Output, from.Tail)
		if err != nil {
			return nil, err
		}
		o.last = from.Last
		v, err := instance(from, o, nil)
		if err != nil {
			return nil, err
		}
		s.services[from.ID], s.states[from.ID] = v, from.Status
		if from.Key != "" {
			s.keys[from.ID] = from.Key
		}
		v.others.scale = from.Scale
		for _, other := range from.Others {
			x, err := instance(other, o, v)
			if err != nil {
				return nil, err
			}
			v.others.all = append(v.others.all, x)
		}
	}
	slices.Reverse(all) // the first instances ask the others
	for _, v := range all {
		v.running.Go(v.run)
		v.do(func() {
			if v.machine.State == lifecycle.Stopped || v.machine.State == lifecycle.Frozen {
				if e := v.watch(); e != nil {
					v.step(e)
				}
			}
			v.changed() // the version before may have known less, or had no time to forget it
		})
	}
	connection, err := net.FileConn(open(saved.Caller, "client"))
	if err != nil {
		return nil, nil // it has gone
	}
	return &conn{UnixConn: connection.(*net.UnixConn)}, nil
}
