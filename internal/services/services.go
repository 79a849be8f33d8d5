// Package services joins a balancer with the supervisor, which runs services: programs that accept their connections themselves. It finds
// or starts the supervisor, tells it which services are wanted, and accepts for programs that can't.
//
// Guarantee: a connection that has reached an address waits while the address moves between engine and service.
//
// Trap: the supervisor outlives a balancer that is killed or upgraded. Only End ends it, and only one that a balancer started.
package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"roost"
	"roost/internal/machine/listen"
	"roost/internal/services/supervisor"
)

// Options are what a balancer tells of itself.
type Options struct {
	Version string
	Log     *slog.Logger
	// Go runs f until the balancer ends, or stop is called.
	Go func(name string, f func(context.Context) error) (stop func())
	// Temporary: the state directory goes with the balancer. If that is killed, no other one finds its services, so they end.
	Temporary bool
	// Refuse answers the connections of a service's listener by 503, until stop is called. Nil: a plain HTTP server does.
	Refuse func(id roost.ServiceID, ln net.Listener) (stop func())
	// Moved is called when Nodes has other addresses, because another supervisor runs. It is called again when it fails.
	Moved func(context.Context) error
	// Tolerant lets the first Apply succeed although the addresses of some services are in use, if there are several listeners.
	Tolerant bool
}

// Services are those of one balancer. Without any, there is no supervisor, and nothing runs.
type Services struct {
	o           Options
	socket, dir string        // of the supervisor
	temporary   string        // a directory that goes with the balancer
	inherited   bool          // from the process that this one replaces
	limit       time.Duration // answerTime, except in tests
	forwards    forwards
	pastStart   atomic.Bool   // Apply was called
	blocking    chan struct{} // signals that blocked is not empty
	telling     sync.Mutex    // held while the supervisor is told which services are wanted, so that the last word is the newest

	mu      sync.Mutex // guards what follows; never held while the supervisor is asked
	claimed *os.File   // as claim says; nil: not yet, or no more
	client  *supervisor.Client
	started bool // by this process, as is applied
	applied bool
	wanted  []roost.Service // as supervised returns them
	leaving bool            // the supervisor has instances that are no longer wanted
	states  map[roost.ServiceID]supervisor.Status
	blocked map[roost.ServiceID]bool // wanted, but unknown to the supervisor, because their addresses cannot be opened
	retry   map[roost.ServiceID]*atomic.Int32
	unwatch func() // nil: nobody watches
	watched chan struct{}
}

// New does nothing yet but look whether a supervisor runs, which a balancer before may have left.
//
// The supervisor's socket is in the state directory, because a service manager removes the one for sockets with the balancer's unit.
func New(cfg *roost.Config, o Options) *Services {
	s := &Services{o: o, limit: answerTime, blocking: make(chan struct{}, 1), states: map[roost.ServiceID]supervisor.Status{}, retry: map[roost.ServiceID]*atomic.Int32{}}
	dir, temporary := os.Getenv(dirVariable), os.Getenv(temporaryVariable)
	os.Unsetenv(dirVariable) // programs need not know
	os.Unsetenv(temporaryVariable)
	if s.inherited = dir != ""; !s.inherited {
		if dir = cfg.State; dir == "" && cfg.Admin.Socket != "" {
			dir = cfg.Admin.Socket + ".services" // nobody else's
			temporary = dir
		}
	}
	if dir == "" {
		return s
	}
	s.use(dir, temporary)
	if _, err := os.Stat(s.socket); err != nil || s.claim() != nil {
		return s
	}
	c, err := supervisor.Dial(s.socket)
	if err != nil {
		return s // Apply says why, if services are wanted
	}
	s.client = c
	ctx, cancel := context.WithTimeout(context.Background(), askTime)
	defer cancel()
	s.look(ctx, c)
	return s
}

// aloneTime is how long the supervisor of a temporary balancer waits for it. A busy machine may take seconds to start both.
const aloneTime = 5 * time.Second

// askTime is how long a supervisor may take for an answer that needs no program.
const askTime = 10 * time.Second

// answerTime is how long a supervisor may take to change services, or to be replaced. One that hangs would keep all others from changing
// anything, for ever.
const answerTime = 30 * time.Second

func (s *Services) limited(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, s.limit, fmt.Errorf("the supervisor has not answered for %v", s.limit))
}

// Client asks the supervisor. It is nil if none runs for this balancer.
func (s *Services) Client() *supervisor.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.client
}

// States are the services as they were last heard of, by name.
func (s *Services) States() (all []supervisor.Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(s.states)) {
		all = append(all, s.states[id])
	}
	return all
}

// Address is where a service accepts, or else the one that is configured: its port may be 0.
func (s *Services) Address(id roost.ServiceID, configured string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cmp.Or(s.states[id].Address, configured)
}

// Retry has the seconds after which clients of a service may come again, while it refuses them. For "" it is nil.
func (s *Services) Retry(id roost.ServiceID) *atomic.Int32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id != "" && s.retry[id] == nil {
		s.retry[id] = &atomic.Int32{}
	}
	return s.retry[id]
}

// Holds reports whether a service accepts at an address, or at one that overlaps it. Then Apply releases its socket, and nobody can open
// another before.
func (s *Services) Holds(address string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var held []string
	for _, w := range s.wanted {
		held = append(held, w.Listeners...)
	}
	if !s.applied { // they are of a balancer before
		for _, status := range s.states {
			held = append(held, status.Address)
		}
	}
	return !strings.HasSuffix(address, ":0") && slices.ContainsFunc(held, func(h string) bool { return listen.SameAddress(h, address) || listen.Overlap(h, address) })
}

// Apply says which services are wanted: those of cfg. given are the engine's sockets at addresses that are a service's now, and stop lets the
// engine accept no more from them. A program may make its socket a blocking one, and an event loop would hang in accept.
//
// released are sockets at addresses that no service has any more. On an error, nothing has changed, and they are those that were given.
//
// Instances that are no longer wanted stay until Finish, because requests still go there.
func (s *Services) Apply(ctx context.Context, cfg *roost.Config, given []listen.Socket, stop func()) (released []listen.Socket, err error) {
	wanted, atStart := supervised(cfg), !s.pastStart.Swap(true)
	if len(wanted) == 0 && s.Client() == nil {
		return nil, nil
	}
	s.telling.Lock()
	defer s.telling.Unlock()
	client, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	var files []supervisor.Listener
	defer func() {
		for _, f := range files {
			f.File.Close()
		}
	}()
	var undo []func()
	for _, g := range given {
		list, err := listen.Files(g.Listener)
		if err != nil {
			return nil, err
		}
		for _, f := range list {
			files = append(files, supervisor.Listener{Address: g.Address, File: f})
		}
		if len(list) > 1 {
			undo = append(undo, supervisor.Gather(list[0]))
		}
	}
	stop()
	ctx, cancel := s.limited(ctx)
	defer cancel()
	leaving := s.leavingInstances(wanted)
	s.mu.Lock()
	blocked, tolerant := s.blocked, s.o.Tolerant && atStart && len(cfg.Listeners) > 1
	s.mu.Unlock()
	moved, err := s.applyExcept(ctx, client, slices.Concat(wanted, leaving), files, func(id roost.ServiceID) bool { return tolerant || blocked[id] })
	if err != nil {
		for _, f := range undo {
			f()
		}
		moved, files = files, nil
	}
	released, lerr := listeners(moved)
	if err = errors.Join(err, lerr); err != nil {
		return released, err
	}
	s.mu.Lock()
	s.wanted, s.applied, s.leaving = wanted, true, len(leaving) > 0
	s.mu.Unlock()
	s.look(ctx, client)
	return released, nil
}

// Finish ends what the last Apply has left, once requests go elsewhere.
func (s *Services) Finish(ctx context.Context) {
	s.telling.Lock()
	defer s.telling.Unlock()
	s.mu.Lock()
	leaving, wanted := s.leaving, s.wanted
	s.leaving = false
	s.mu.Unlock()
	ctx, cancel := s.limited(ctx)
	defer cancel()
	if leaving {
		if _, err := s.applyExcept(ctx, s.Client(), wanted, nil, anyService); err != nil {
			s.o.Log.Warn("instances that left the configuration stay for now", "error", err)
		}
	}
}

// look notes the states of all services.
func (s *Services) look(ctx context.Context, c *supervisor.Client) {
	all, _ := c.Status(ctx) // Watch tells them again
	for _, status := range all {
		s.note(status)
	}
}

// listeners makes a listener of all sockets with the same address.
func listeners(files []supervisor.Listener) (all []listen.Socket, err error) {
	byAddress := map[string][]*os.File{}
	for _, f := range files {
		byAddress[f.Address] = append(byAddress[f.Address], f.File)
	}
	for _, address := range slices.Sorted(maps.Keys(byAddress)) {
		ln, lerr := listen.FromFiles(byAddress[address])
		if lerr != nil {
			err = errors.Join(err, fmt.Errorf("take over %s: %w", address, lerr))
			continue
		}
		all = append(all, listen.Socket{Address: address, Listener: ln})
	}
	return all, err
}

// connect finds the supervisor or starts one, and lets it take our version. If the last one was not started by a balancer, neither is the
// next one: it belongs to a unit of its own, and in ours its programs would have our limits.
func (s *Services) connect(ctx context.Context) (*supervisor.Client, error) {
	if s.socket == "" {
		dir, err := os.MkdirTemp("", "roost-")
		if err != nil {
			return nil, err
		}
		s.use(dir, dir)
		s.o.Temporary = true
	}
	if err := s.claim(); err != nil {
		return nil, err
	}
	ctx, cancel := s.limited(ctx)
	defer cancel()
	c, err := supervisor.Dial(s.socket)
	starts := errors.Is(err, supervisor.ErrNotRunning)
	if before := s.Client(); starts && before != nil && !before.WithBalancer {
		return nil, fmt.Errorf("%w; it has to be started as before, such as by systemctl start roost-services", err)
	}
	if starts {
		o, args := supervisor.Options{Socket: s.socket, State: s.dir, Version: s.o.Version}, []string{"supervise", "--socket", s.socket, "--state", s.dir, "--with-balancer"}
		if s.o.Temporary {
			o.Alone, args = aloneTime, append(args, "--alone", aloneTime.String())
		}
		c, err = supervisor.Start(ctx, o, args...)
	}
	if err != nil {
		return nil, err
	}
	if path, err := os.Executable(); err != nil || s.isOther(c, path) {
		if err == nil {
			err = c.Upgrade(ctx, path)
		}
		if err != nil {
			s.o.Log.Warn("the supervisor of services keeps its version", "version", c.Version, "error", err)
		} else if c, err = supervisor.Dial(s.socket); err != nil {
			return nil, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.client, s.started = c, s.started || starts
	return c, nil
}

// isOther reports whether a supervisor is of another binary than this process and the one at path, which may have been replaced since.
func (s *Services) isOther(c *supervisor.Client, path string) bool {
	ours := supervisor.Build(supervisor.ThisBinary)
	if ours == "" { // it was built without
		return c.Version != s.o.Version
	}
	return c.Build != ours && c.Build != supervisor.Build(path)
}

// Watch begins to follow what services do, if there are any. It may be called again.
func (s *Services) Watch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client == nil || s.unwatch != nil {
		return
	}
	s.watched = make(chan struct{})
	s.unwatch = s.o.Go("services", s.watch)
}

// restartPause is between two tries to start a supervisor.
const restartPause = time.Second

func (s *Services) watch(ctx context.Context) error {
	defer close(s.watched)
	a := acceptors{s: s, all: map[roost.ServiceID]acceptor{}}
	defer a.stop()
	var retries sync.WaitGroup
	defer retries.Wait()
	retries.Go(func() { s.retryBlocked(ctx) })
	for ctx.Err() == nil {
		err := s.Client().Watch(ctx, func(e supervisor.Event) {
			if e.Log != nil {
				s.tell(e.Log)
				return
			}
			s.note(*e.Service)
			a.follow(ctx, *e.Service)
		})
		if ctx.Err() != nil {
			break
		}
		// It was killed. Its programs go on with what they have, until the next one ends them.
		next := "another one starts"
		if !s.Client().WithBalancer {
			next = "it has to be started as before"
		}
		s.o.Log.Error("the supervisor of services has ended; "+next, "error", err)
		a.stop()
		s.mu.Lock()
		for _, w := range s.wanted {
			status, known := s.states[w.ID]
			if !known { // it ended in order
				status = supervisor.Status{ID: w.ID, State: "stopped", Since: time.Now()}
			}
			status.Problem = errNoSupervisor.Error()
			s.states[w.ID] = status
		}
		s.mu.Unlock()
		for said := ""; ctx.Err() == nil; {
			err := s.tellAgain(ctx)
			if err == nil && slices.ContainsFunc(s.configured(), func(w roost.Service) bool { return strings.Contains(string(w.ID), instanceMark) }) {
				err = s.o.Moved(ctx)
			}
			if err == nil {
				break
			}
			if err.Error() != said && ctx.Err() == nil { // it may take hours
				said = err.Error()
				s.o.Log.Error("services are not started", "error", err)
			}
			select {
			case <-time.After(restartPause):
			case <-ctx.Done():
			}
		}
	}
	return nil
}

// tellAgain tells another supervisor what the one before knew.
func (s *Services) tellAgain(ctx context.Context) error {
	s.telling.Lock()
	defer s.telling.Unlock()
	c, err := s.connect(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := s.limited(ctx)
	defer cancel()
	if _, err = s.applyExcept(ctx, c, s.configured(), nil, anyService); err != nil {
		return err
	}
	s.mu.Lock()
	maps.DeleteFunc(s.states, func(id roost.ServiceID, _ supervisor.Status) bool { return !s.blocked[id] })
	s.mu.Unlock()
	s.look(ctx, c)
	return nil
}

// tell calls instances by the names of their nodes.
func (s *Services) tell(l *supervisor.Log) {
	text := l.Text
	if id, rest, _ := strings.Cut(text, ": "); strings.Contains(id, instanceMark) {
		text = strings.Replace(id, instanceMark, "-", 1) + ": " + rest
	}
	if l.Warn {
		s.o.Log.Warn(text)
	} else {
		s.o.Log.Info(text)
	}
}

func (s *Services) note(status supervisor.Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.blocked[status.ID] { // its program at an earlier address may still end
		return
	}
	if status.State == "removed" {
		delete(s.states, status.ID)
		return
	}
	s.states[status.ID] = status
	if s.retry[status.ID] != nil {
		s.retry[status.ID].Store(int32(math.Ceil(status.Retry.Seconds())))
	}
}

// Leave lets the process that takes this one's place answer for services. Connections that were accepted go on.
func (s *Services) Leave() {
	s.stopWatching()
	s.unclaim()
}

func (s *Services) stopWatching() {
	s.mu.Lock()
	unwatch := s.unwatch
	s.mu.Unlock()
	if unwatch != nil {
		unwatch()
		<-s.watched
	}
}

// End ends all services, in order, and the supervisor, if a balancer started it. At the end of ctx it kills what is left.
func (s *Services) End(ctx context.Context) {
	s.stopWatching()
	s.mu.Lock()
	client, ours := s.client, s.started || s.applied
	s.mu.Unlock()
	if ours && client.WithBalancer {
		err := client.End(ctx)
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), askTime)
		defer cancel()
		if ctx.Err() != nil {
			err = client.Kill(last)
		}
		if err != nil && !errors.Is(err, supervisor.ErrNotRunning) {
			s.o.Log.Warn("services still end", "error", err)
		}
		awaitUnlocked(last, s.dir)
		if s.temporary != "" {
			os.RemoveAll(s.temporary)
		}
	}
	s.unclaim()
	s.forwards.drain(ctx)
}

// awaitUnlocked waits until no supervisor has this directory. The last one keeps it for another second: clients may have begun to connect
// before their service ended. Until then nobody else can listen there.
func awaitUnlocked(ctx context.Context, dir string) {
	f, err := os.Open(dir)
	if err != nil {
		return
	}
	unlocked := make(chan struct{})
	go func() { // ends with the supervisor, or with us
		defer close(unlocked)
		defer f.Close()
		syscall.Flock(int(f.Fd()), syscall.LOCK_SH)
	}()
	select {
	case <-unlocked:
	case <-ctx.Done():
	}
}

// Drain waits for the connections that are forwarded here. At the end of ctx it cuts them off.
func (s *Services) Drain(ctx context.Context) { s.forwards.drain(ctx) }
