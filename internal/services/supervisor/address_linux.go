package supervisor

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/services/launch"
	"roost/internal/services/sockets"
	"roost/internal/services/supervisor/protocol"
)

// address is the listen address of a service. New connections arrive at its front sockets, one for
// each family that the program binds. A program gets the socket that is in front when it binds its
// port. Before the program is stopped, a new socket takes over the front position.
//
// Additional instances may have separate sockets on the same address. New connections are then
// distributed randomly among the sockets of the running instances.
//
// A socket can be left without a program, for example if the program dies while it is being
// stopped. Local clients queued on such a socket are forwarded to the front sockets, and other
// clients are reset.
type address struct {
	text     string // as configured
	host     *net.TCPAddr
	forwards *forwards
	beside   bool // it overlaps another address

	mu              sync.Mutex                  // guards the fields below
	all             map[launch.Family][]*socket // in the order of the kernel's SO_REUSEPORT array
	front           map[launch.Family]*socket
	steered         map[netip.AddrPort][]*socket // see steer
	known           []launch.Family              // families that the last program bound; nil if unknown
	fallbackAddress string                       // overlapping address that takes over its clients; empty if none
}

// synTime is the maximum duration of a TCP handshake. After that, clients retransmit their SYN.
const synTime = time.Second

func newAddress(text string, f *forwards) (*address, error) {
	if strings.HasPrefix(text, "unix:") {
		return nil, fmt.Errorf("listen on %s: services accept TCP only", text)
	}
	host, err := net.ResolveTCPAddr("tcp", text)
	if err != nil {
		return nil, listenError(text, err)
	}
	return &address{text: text, host: host, forwards: f, all: map[launch.Family][]*socket{}, front: map[launch.Family]*socket{}}, nil
}

// isOpen reports whether the address has a front socket to receive connections.
func (a *address) isOpen() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.front) > 0
}

// isOurs reports whether any socket of the address has not been released.
func (a *address) isOurs() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, list := range a.all {
		if slices.ContainsFunc(list, func(s *socket) bool { return !s.released }) {
			return true
		}
	}
	return false
}

// open opens the front sockets.
func (a *address) open() error {
	isNew := !a.isOurs()
	first := isNew && !a.beside
	family := launch.IPv6
	if !a.expects(family) {
		family = launch.IPv4
	}
	s, err := openSocket(a.host, family, first)
	if errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EADDRNOTAVAIL) { // IPv6 is disabled
		s, err = openSocket(a.host, launch.IPv4, first)
	}
	if err == nil && a.host.Port == 0 {
		a.host.Port, err = s.port()
	}
	if err != nil {
		return listenError(a.text, err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if isNew {
		clear(a.all) // the released sockets have been closed
	}
	a.add(s)
	a.spread(s.family)
	a.openFamilies()
	return nil
}

// adopt takes over the engine's sockets, which the supervisor may have released earlier. A program
// accepts from only one socket, so begin empties the others.
func (a *address) adopt(files []*os.File) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var adopted []*socket
	for _, file := range files {
		s, err := adoptSocket(file)
		if err == nil && a.host.Port == 0 {
			a.host.Port, err = s.port()
		}
		if err != nil {
			for _, s := range adopted {
				s.file.Close()
			}
			return fmt.Errorf("take over the listener of %s: %w", a.text, err)
		}
		adopted = append(adopted, s)
	}
	for family, list := range a.all {
		a.all[family] = slices.DeleteFunc(list, func(old *socket) bool {
			return old.released && !slices.ContainsFunc(adopted, func(s *socket) bool { return s.cookie == old.cookie })
		})
	}
	for _, s := range adopted {
		list := a.all[s.family]
		if i := slices.IndexFunc(list, func(old *socket) bool { return s.cookie == old.cookie }); i >= 0 {
			list[i] = s
		} else {
			a.all[s.family] = append(list, s)
		}
		if a.front[s.family] == nil {
			a.front[s.family] = s
		} else {
			s.extra = true
		}
	}
	return nil
}

// begin steers new connections to the intended sockets, empties the extra ones, and opens missing
// families.
func (a *address) begin() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for family, list := range a.all {
		if len(list) > 1 {
			a.spread(family)
		}
		for _, s := range list {
			if s.extra && s.left == 0 {
				a.empty(s)
			}
		}
	}
	a.openFamilies()
}

// String returns the address with its actual port.
func (a *address) String() string {
	host, _, _ := net.SplitHostPort(a.text)
	return net.JoinHostPort(host, strconv.Itoa(a.host.Port))
}

func (a *address) port() uint16 { return uint16(a.host.Port) }

// add makes s the front socket of its family. The caller holds a.mu, unless the address is not yet
// shared.
func (a *address) add(s *socket) {
	a.all[s.family] = append(a.all[s.family], s)
	a.front[s.family] = s
}

// promote moves the sockets of a successor to the front, and returns those that were there.
func (a *address) promote(taken []*socket) (displaced []*socket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range taken {
		if old := a.front[s.family]; old != nil {
			old.left = now()
			old.getsConnections = false
			displaced = append(displaced, old)
		}
		a.front[s.family] = s
		a.spread(s.family)
	}
	return displaced
}

// take starts or stops steering new connections to the sockets of an instance. It is needed only
// with several instances.
func (a *address) take(sockets []*socket, getsConnections bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range sockets {
		if s.getsConnections != getsConnections && (!getsConnections || (s.left == 0 && !s.released)) {
			s.getsConnections = getsConnections
			a.spread(s.family)
		}
	}
}

// divert replaces the front sockets that a program holds with new ones. That can fail: for example,
// we cannot reopen a port below 1024 that root opened. The old socket is then paused, so that new
// clients wait and retransmit. If pausing is not permitted either, new connections still reach the
// program and can delay its stop until the drain timeout.
func (a *address) divert(taken []*socket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, old := range a.front {
		if !slices.Contains(taken, old) { // already reserved for the next instance; no program would release it
			continue
		}
		if a.fallbackAddress != "" {
			old.left = now()
			old.pause()
		} else if !a.widen(old) && a.replace(old) != nil {
			old.pause()
		}
	}
}

// replace opens a new front socket in place of old. The caller holds a.mu.
func (a *address) replace(old *socket) error {
	s, err := openSocket(a.host, old.family, false)
	if err != nil {
		return err
	}
	old.left = now()
	old.getsConnections = false
	a.add(s)
	a.spread(s.family)
	return nil
}

// divertFrom steers new connections away from the sockets of an additional instance.
func (a *address) divertFrom(further []*socket) {
	a.take(further, false)
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range further {
		s.left = now()
	}
}

// leave takes back the sockets of the first instance's program after it has exited. Clients queued
// on a front socket wait for the next program.
func (a *address) leave(taken []*socket) {
	a.take(taken, false)
	a.mu.Lock()
	var unused []*socket
	for _, s := range taken {
		if a.front[s.family] == s {
			s.unpause()
		} else {
			unused = append(unused, s)
		}
	}
	a.mu.Unlock()
	a.abandon(unused)
}

// abandon closes sockets that no program will use again.
func (a *address) abandon(unused []*socket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range unused {
		switch {
		case s.released, s.beingEmptied:
		case a.front[s.family] == nil && len(a.front) > 0:
			a.drop(s)
		default:
			a.empty(s)
		}
	}
}

// release gives up the front sockets permanently and returns them. Connections queued on the other
// sockets are still forwarded to them.
func (a *address) release() (listeners []protocol.Listener) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, family := range slices.Sorted(maps.Keys(a.front)) {
		s := a.front[family]
		s.unpause()
		s.released = true
		s.getsConnections = false
		alone := true
		for _, other := range a.all[family] {
			if !other.released {
				alone = false
				other.pause() // it must get no connections if the engine closes its socket
			}
		}
		if alone {
			s.chooseAny() // the engine may have one socket per event loop
		}
		if file, err := openFile(s.file); err == nil { // on failure (too many open files), the new owner reopens the address
			listeners = append(listeners, protocol.Listener{Address: a.text, File: file})
		}
		s.file.Close()
		delete(a.front, family)
	}
	return listeners
}

// files returns the front sockets.
func (a *address) files() (files []syscall.Conn) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range a.front {
		files = append(files, s.file)
	}
	return files
}

// empty starts a goroutine that forwards the connections that are queued on s or still in their
// handshake, and then closes s. The goroutine is short-lived, and forwards.emptying tracks it.
func (a *address) empty(s *socket) {
	if s.beingEmptied { // started when the address was retired, before the program exited
		return
	}
	if s.left == 0 {
		s.left = now()
	}
	s.beingEmptied = true
	if s.extra || a.front[s.family] == nil {
		s.pause()
	}
	a.forwards.expectHandshakes(s.left + int64(synTime))
	a.forwards.emptying.Go(func() {
		s.control(func(fd int) error { return unix.SetNonblock(fd, true) })
		file, err := openFile(s.file)
		for ; err != nil; file, err = openFile(s.file) { // too many files are open
			<-time.After(synTime / 100)
		}
		defer file.Close()
		resets := 0
		defer func() { a.forwards.report(a.text, resets) }()
		for wait := synTime - time.Duration(now()-s.left); ; wait = synTime / 100 {
			file.SetReadDeadline(time.Now().Add(wait))
			err := error(nil)
			for err == nil {
				err = a.forwards.accept(file, func(netip.AddrPort) (string, *program) { return a.target(), nil })
				if errors.Is(err, errReset) {
					resets = resets + 1
					err = nil
				}
			}
			if a.remove(s) {
				return
			}
			if !errors.Is(err, os.ErrDeadlineExceeded) { // too many files are open
				<-time.After(synTime / 100)
			}
		}
	})
}

// target returns the address to which connections are forwarded.
func (a *address) target() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.lockedTarget()
}

func (a *address) lockedTarget() string {
	if a.fallbackAddress != "" {
		return a.fallbackAddress
	}
	ip := a.host.IP
	if a.isWildcard() {
		ip = net.IPv4(127, 0, 0, 1)
		if len(a.front) == 1 && a.front[launch.IPv6Only] != nil {
			ip = net.IPv6loopback
		}
	}
	return (&net.TCPAddr{IP: ip, Port: a.host.Port, Zone: a.host.Zone}).String()
}

// remove closes s if its queue is empty, and reports whether it did. On close, the kernel moves the
// last socket of its array into the free position, and new connections may reach any socket until
// the steering is updated. remove therefore also refuses while a draining program holds one of the
// sockets.
func (a *address) remove(s *socket) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if n, _ := sockets.Queued(s.file); n > 0 || (a.drains() && !a.forwards.skipDrain.Load()) {
		return false
	}
	a.unlist(s)
	return true
}

// unlist closes s and mirrors the resulting change to the kernel's array. The caller holds a.mu.
func (a *address) unlist(s *socket) {
	list := a.all[s.family]
	i := slices.Index(list, s)
	last := len(list) - 1
	list[i] = list[last]
	list = list[:last]
	a.all[s.family] = list
	if a.front[s.family] == nil && !slices.ContainsFunc(list, func(s *socket) bool { return !s.released }) {
		s.chooseAny() // s is paused, so the kernel picks among the engine's sockets
	}
	s.close()
	if len(list) > 1 {
		a.spread(s.family)
	}
}

// drains reports whether a program holds a socket that is no longer in front. The caller holds
// a.mu.
func (a *address) drains() bool {
	for _, list := range a.all {
		if slices.ContainsFunc(list, func(s *socket) bool { return s.left > 0 && !s.beingEmptied && !s.released }) {
			return true
		}
	}
	return false
}
