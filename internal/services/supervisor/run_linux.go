package supervisor

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/services/group"
	"roost/internal/services/lifecycle"
	"roost/internal/services/supervisor/output"
	"roost/internal/services/supervisor/protocol"
)

// supervisor holds the state of the supervisor process.
type supervisor struct {
	o         Options
	start     mono.Time // wall time at which the clock of now was zero
	lock      *os.File  // exclusive lock on the state directory
	listener  *net.UnixListener
	forwards  forwards
	selfCalls selfCalls
	running   sync.WaitGroup
	over      chan struct{} // closed when all services have stopped at shutdown

	orphansEnded                        chan struct{}
	killsOrphans                        atomic.Bool
	turnsDue, deploymentsDue, checksDue trigger

	// calls is read-locked while serving a call, and write-locked to add or remove services or to
	// upgrade the process.
	calls     sync.RWMutex
	services  map[core.ServiceID]*service
	addresses map[string]*address // by keyOf; includes addresses held only by a stopping program
	keys      map[core.ServiceID]string
	ending    bool
	deadline  int64 // of the shutdown, as in lifecycle.Unwanted

	mu       sync.Mutex // guards the fields below
	alone    *time.Timer
	watchers map[chan protocol.Event]struct{}
	states   map[core.ServiceID]protocol.Status
}

// Run runs the supervisor until ctx is done or a client requests shutdown. It returns when all
// services have stopped.
func Run(ctx context.Context, o Options) (err error) {
	ready := startupReporter()
	defer func() { ready(err) }()
	if o.Log == nil {
		o.Log = slog.Default()
	}
	s := &supervisor{o: o, start: mono.Now().Add(-time.Duration(now())), over: make(chan struct{}), orphansEnded: make(chan struct{}),
		turnsDue: newTrigger(), deploymentsDue: newTrigger(), checksDue: newTrigger(),
		services:  map[core.ServiceID]*service{},
		addresses: map[string]*address{}, keys: map[core.ServiceID]string{}, watchers: map[chan protocol.Event]struct{}{}, states: map[core.ServiceID]protocol.Status{}}
	if asked() {
		return nil
	}
	s.forwards.log = s.log
	s.selfCalls.forwards = &s.forwards
	caller, err := s.resume()
	if err != nil {
		return fmt.Errorf("take over from the previous supervisor: %w", err)
	}
	if s.listener == nil {
		if err := s.open(); err != nil {
			return err
		}
		s.running.Go(func() {
			defer close(s.orphansEnded)
			s.endOrphans()
		})
	} else {
		close(s.orphansEnded)
	}
	s.alone = time.NewTimer(o.Alone)
	if o.Alone == 0 {
		s.alone.Stop()
	}
	ready(nil)
	if o.Ready != nil {
		o.Ready()
	}

	s.running.Go(s.accept)
	s.running.Go(func() { s.repeat(s.turnsDue, s.giveTurns) })
	s.running.Go(func() { s.repeat(s.deploymentsDue, s.orderDeployments) })
	s.running.Go(func() { s.repeat(s.checksDue, s.compareChecks) })
	s.running.Go(func() { group.ReapOrphans(s.over) })
	if caller != nil {
		s.running.Go(func() { s.serve(caller, &protocol.Reply{Version: o.Version}) })
	}
	forgotten := false
	select {
	case <-ctx.Done():
	case <-s.alone.C:
		forgotten = true
		s.log(true, "no balancer has been connected for "+o.Alone.String()+"; stopping all services")
	case <-s.over:
	}
	s.end(0)
	<-s.over
	s.listener.Close()
	s.unwatchAll()
	s.running.Wait()
	s.selfCalls.running.Wait()
	s.forwards.emptying.Wait()
	s.forwards.interrupt()
	if forgotten { // no balancer is left to clean up
		os.RemoveAll(o.State)
		os.Remove(filepath.Dir(o.Socket)) // fails unless the directory is empty
	}
	return s.lock.Close()
}

// open ensures that this is the only supervisor, and listens on its socket.
func (s *supervisor) open() (err error) {
	if err := os.MkdirAll(s.o.State, 0o700); err != nil {
		return err
	}
	s.lock, err = os.Open(s.o.State)
	if err != nil {
		return err
	}
	if err := unix.Flock(int(s.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		s.lock.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return fmt.Errorf("%w with %s", ErrRunning, s.o.State)
		}
		return fmt.Errorf("lock %s: %w", s.o.State, err)
	}
	rotateOwnLog(s.o.State, os.Stderr, os.Stdout)
	if c, err := net.Dial("unix", s.o.Socket); err == nil {
		c.Close()
		s.lock.Close()
		return fmt.Errorf("%w at %s", ErrRunning, s.o.Socket)
	}
	os.Remove(s.o.Socket)
	s.listener, err = net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: s.o.Socket})
	if err != nil {
		s.lock.Close()
		return err
	}
	s.listener.SetUnlinkOnClose(false) // the socket must survive an upgrade
	return os.Chmod(s.o.Socket, 0o600)
}

// groupName returns the name of a service's group.Group. The name is the same for every
// supervisor with this state directory, so that the next one can stop leftover processes.
func (s *supervisor) groupName(id core.ServiceID) string { return groupPrefix(s.o) + fileName(id) }

// fileName returns a service's name with slashes replaced.
func fileName(id core.ServiceID) string { return strings.ReplaceAll(string(id), "/", "_") }

func groupPrefix(o Options) string {
	path, _ := filepath.Abs(o.State)
	h := fnv.New32a()
	h.Write([]byte(path))
	return "roost-" + strconv.FormatUint(uint64(h.Sum32()), 16) + "-"
}

func (s *supervisor) time(at int64) time.Time {
	if at == 0 {
		return time.Time{}
	}
	return mono.CurrentOffset().UTC(s.start.Add(time.Duration(at))).Local()
}

// log logs a message, and also sends it to watchers, because operators read the balancer's log.
func (s *supervisor) log(warn bool, text string) {
	level := slog.LevelInfo
	if warn {
		level = slog.LevelWarn
	}
	s.o.Log.Log(context.Background(), level, text)
	s.mu.Lock()
	defer s.mu.Unlock()
	rotateOwnLog(s.o.State, os.Stderr, os.Stdout)
	s.broadcast(protocol.Event{Log: &protocol.Log{Warn: warn, Text: text}})
}

func (s *supervisor) publishStatus(status protocol.Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if status.State == core.ServiceRemoved {
		delete(s.states, status.ID)
	} else {
		s.states[status.ID] = status
	}
	s.broadcast(protocol.Event{Service: &status})
}

// maxBehind is the number of events by which a watcher may lag. A slower watcher is disconnected
// and must fetch the full state again.
const maxBehind = 1000

func (s *supervisor) broadcast(e protocol.Event) {
	for w := range s.watchers {
		select {
		case w <- e:
		default:
			delete(s.watchers, w)
			close(w)
		}
	}
}

// watch returns the status of all services and a channel of subsequent events, which is closed at
// shutdown.
func (s *supervisor) watch() (all []protocol.Status, next chan protocol.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next = make(chan protocol.Event, maxBehind)
	s.watchers[next] = struct{}{}
	s.alone.Stop()
	for _, id := range slices.Sorted(maps.Keys(s.states)) {
		all = append(all, s.states[id])
	}
	return all, next
}

func (s *supervisor) unwatch(w chan protocol.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.watchers, w)
	if len(s.watchers) == 0 && s.o.Alone > 0 {
		s.alone.Reset(s.o.Alone)
	}
}

func (s *supervisor) unwatchAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for w := range s.watchers {
		delete(s.watchers, w)
		close(w)
	}
}

// removed deletes a service after its last process has exited, unless it has been configured again
// in the meantime.
func (s *supervisor) removed(v *service) {
	s.running.Go(func() {
		s.calls.Lock()
		defer s.calls.Unlock()
		gone := false
		if !v.do(func() { gone = v.first.machine.State == lifecycle.Removed && len(v.others) == 0 }) || !gone {
			return
		}
		delete(s.services, v.id)
		v.close()
		if s.ending {
			s.endNext()
		} else if len(s.services) == len(s.keys) { // the last of those that a reload has removed
			s.pruneFiles()
		}
	})
}

// apply sets the list of wanted services. It changes nothing if it fails, or if the client has
// already disconnected, since a client that timed out assumes that nothing changed.
func (s *supervisor) apply(c *protocol.Conn, wanted []core.Service, given []protocol.Listener) (released []protocol.Listener, err error) {
	s.calls.Lock()
	defer s.calls.Unlock()
	if s.ending {
		protocol.CloseAll(given)
		return nil, errors.New("the supervisor is shutting down")
	}
	if hasDisconnected(c) {
		protocol.CloseAll(given)
		return nil, errors.New("the client has disconnected")
	}
	keys, err := keysOf(wanted)
	if err != nil {
		protocol.CloseAll(given)
		return nil, err
	}
	files := map[string][]*os.File{}
	for _, l := range given {
		key, _ := keyOf(l.Address)
		files[key] = append(files[key], l.File)
	}
	fresh := map[string]*address{}
	outputs := map[core.ServiceID]*output.Collector{}
	defer func() {
		for _, a := range fresh { // non-empty only on failure
			protocol.CloseAll(a.release())
		}
		for _, o := range outputs {
			o.Close()
		}
		for _, list := range files {
			for _, f := range list {
				f.Close()
			}
		}
	}()
	for _, w := range wanted {
		key := keys[w.ID]
		if s.addresses[key] == nil || !s.addresses[key].isOpen() {
			a, err := s.openAddress(key, w, files)
			if err != nil {
				return nil, &protocol.AddressError{Service: w.ID, Text: err.Error()}
			}
			fresh[key] = a
		}
		if s.services[w.ID] == nil {
			o, err := output.New(logPath(s.o.State, w.ID))
			if err != nil {
				return nil, fmt.Errorf("%s: %w", w.ID, err)
			}
			outputs[w.ID] = o
		}
	}

	ports := byPort(keys)
	for key, a := range s.addresses {
		a.setFallback(fallbackAddressOf(key, ports))
	}
	var leaving []core.ServiceID
	for id, key := range s.keys {
		if keys[id] != key { // removed, or moved to another address
			leaving = append(leaving, id)
		}
	}
	s.leave(leaving)
	released = s.release(keys)
	for key, a := range fresh {
		s.addresses[key] = a
		a.begin()
		delete(files, key)
	}
	clear(fresh)
	for _, w := range wanted {
		v := s.services[w.ID]
		if v == nil {
			v = newService(s, w.ID, outputs[w.ID])
			delete(outputs, w.ID)
			s.services[w.ID] = v
			v.running.Go(v.run)
		}
		s.keys[w.ID] = keys[w.ID]
		v.group = w.Group
		v.do(func() {
			v.address = s.addresses[keys[w.ID]]
			v.step(lifecycle.Wanted{Service: w})
		})
	}
	s.turnsDue.signal()            // running services may have become exclusive
	for key, list := range files { // the engine is about to close these
		if fallbackAddressOf(key, ports) != "" {
			pauseFiles(list)
		}
	}
	return released, nil
}

// leave begins stopping the services in ids.
func (s *supervisor) leave(ids []core.ServiceID) {
	for _, id := range ids {
		delete(s.keys, id)
		v := s.services[id]
		v.do(func() { v.step(lifecycle.Unwanted{Last: s.ending, Deadline: s.deadline}) })
	}
}

// release gives up all addresses except those in kept.
func (s *supervisor) release(kept map[core.ServiceID]string) (released []protocol.Listener) {
	left := maps.Clone(s.addresses)
	for _, key := range kept {
		delete(left, key)
	}
	for _, key := range slices.Sorted(maps.Keys(left)) {
		if a := s.addresses[key]; strings.HasPrefix(key, ownKey) {
			protocol.CloseAll(a.release())
		} else if !a.retire() {
			released = append(released, a.release()...)
		}
		if !s.addresses[key].isOurs() {
			delete(s.addresses, key)
		}
	}
	return released
}

// openAddress opens the address of a service, or adopts the engine's sockets for that address.
func (s *supervisor) openAddress(key string, w core.Service, given map[string][]*os.File) (a *address, err error) {
	if a = s.addresses[key]; a == nil {
		text := "127.0.0.1:0"
		if len(w.Listeners) > 0 {
			text = w.Listeners[0]
		}
		if a, err = newAddress(text, &s.forwards); err != nil {
			return nil, err
		}
	}
	a.mu.Lock()
	a.known = loadTraits(s.o.State, w.ID).Families
	a.mu.Unlock()
	s.selfCalls.yield(a.port())
	if len(given[key]) > 0 {
		return a, a.adopt(given[key])
	}
	a.beside = s.beside(key, given)
	return a, a.open()
}

// ownKey is the key prefix for addresses with a kernel-assigned port, which cannot conflict with
// others.
const ownKey = "service "

// keyOf returns the canonical form of an address.
func keyOf(text string) (string, error) {
	a, err := net.ResolveTCPAddr("tcp", text)
	if err != nil {
		return text, listenError(text, err)
	}
	if a.IP.IsUnspecified() {
		a.IP = nil
	}
	return a.String(), nil
}

func keysOf(wanted []core.Service) (map[core.ServiceID]string, error) {
	keys := map[core.ServiceID]string{}
	owners := map[string]core.ServiceID{}
	for _, w := range wanted {
		key := ""
		err := error(nil)
		if len(w.Listeners) > 0 {
			key, err = keyOf(w.Listeners[0])
		}
		if key == "" || strings.HasSuffix(key, ":0") {
			key = ownKey + string(w.ID) + " " + key
		}
		switch other, taken := owners[key]; {
		case w.ID == "":
			err = errors.New("service has no name")
		case keys[w.ID] != "":
			err = errors.New("two services have this name")
		case err != nil:
		case w.Port == 0:
			err = errors.New(`"port" is missing; set it to the port that the program binds`)
		case len(w.Listeners) > 1:
			err = fmt.Errorf("a service can have only one listener, not %d; route to it through a pool", len(w.Listeners))
		case taken:
			err = fmt.Errorf("service %s already listens on %s", other, w.Listeners[0])
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", w.ID, err)
		}
		keys[w.ID] = key
		owners[key] = w.ID
	}
	return keys, nil
}
