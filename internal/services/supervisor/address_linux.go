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
)

// address is where clients connect to a service. New connections come to its front sockets, one for each family that its program
// binds. A program has the one that was in front when it bound its port. Before it ends, another one takes that place.
//
// A further instance may have separate sockets beside them. New connections then come to one of the running instances' sockets, by chance.
//
// A socket may be left without a program, for example by one that died while it was told to end. Its local clients are forwarded to
// the front sockets, and the others are reset.
type address struct {
	text     string // of the configuration
	host     *net.TCPAddr
	forwards *forwards
	beside   bool // it overlaps another one

	mu    sync.Mutex                  // guards what follows
	all   map[launch.Family][]*socket // as the kernel's array has them
	front map[launch.Family]*socket
	known []launch.Family // that the last program asked for; nil: unknown
	heir  string          // where its clients go now: another address overlaps it. "": nowhere else
}

// synTime is how long a handshake takes at most. After that, clients begin again.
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

// isOpen reports whether connections can come.
func (a *address) isOpen() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.front) > 0
}

// isOurs reports whether there is a socket that wasn't released.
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
	if errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EADDRNOTAVAIL) { // IPv6 is off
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
		clear(a.all) // what was released is closed
	}
	a.add(s)
	a.spread(s.family)
	a.openFamilies()
	return nil
}

// adopt takes the engine's sockets, which may have been ours before. Programs accept from one, so begin empties the others.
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

// begin lets new connections come to the right sockets alone.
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

// String is the address with the port that it got.
func (a *address) String() string {
	host, _, _ := net.SplitHostPort(a.text)
	return net.JoinHostPort(host, strconv.Itoa(a.host.Port))
}

func (a *address) port() uint16 { return uint16(a.host.Port) }

// add puts a socket in front. a.mu is held, or nobody else knows the address yet.
func (a *address) add(s *socket) {
	a.all[s.family] = append(a.all[s.family], s)
	a.front[s.family] = s
}

// spread lets new connections come to the sockets whose programs take them, or to the front one while there are none. a.mu is held.
func (a *address) spread(family launch.Family) {
	list := a.all[family]
	var places []int
	for i, s := range list {
		if s.takes {
			places = append(places, i)
		}
	}
	if front := a.front[family]; len(places) == 0 && front != nil {
		places = []int{slices.Index(list, front)}
	}
	if len(places) > 0 {
		list[places[0]].choose(places...)
	}
}

// take lets new connections come to the sockets of an instance, or no longer. It is only needed where there are several.
func (a *address) take(sockets []*socket, takes bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range sockets {
		if s.takes != takes && (!takes || s.left == 0 && !s.released) {
			s.takes = takes
			a.spread(s.family)
		}
	}
}

// divert puts other sockets in front of those that a program has. Where that can't be done, new connections have to wait in their
// clients: a port below 1024 that root opened can't be opened once more by us. If pause isn't allowed either, they still reach the program,
// and keep it from ending for as long as it may drain.
func (a *address) divert(taken []*socket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, old := range a.front {
		if !slices.Contains(taken, old) { // it is the next instance's already, and no program would leave it
			continue
		}
		if a.heir != "" {
			old.left = now()
			old.pause()
		} else if !a.widen(old) && a.replace(old) != nil {
			old.pause()
		}
	}
}

// replace puts another socket in front. a.mu is held.
func (a *address) replace(old *socket) error {
	s, err := openSocket(a.host, old.family, false)
	if err != nil {
		return err
	}
	old.left, old.takes = now(), false
	a.add(s)
	a.spread(s.family)
	return nil
}

// divertFrom lets new connections go to the other instances.
func (a *address) divertFrom(further []*socket) {
	a.take(further, false)
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range further {
		s.left = now()
	}
}

// leave takes back the sockets of the first instance's program, which has ended. Clients in a front socket wait for the next program.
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

// abandon closes sockets that no program will get again.
func (a *address) abandon(unused []*socket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range unused {
		switch {
		case s.released, s.empties:
		case a.front[s.family] == nil && len(a.front) > 0:
			a.drop(s)
		default:
			a.empty(s)
		}
	}
}

// release gives the front sockets away for good. What is in others is still forwarded to them.
func (a *address) release() (listeners []Listener) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, family := range slices.Sorted(maps.Keys(a.front)) {
		s := a.front[family]
		s.unpause()
		s.released, s.takes = true, false
		alone := true
		for _, other := range a.all[family] {
			if !other.released {
				alone = false
				other.pause() // if the engine closes its own, no connection must come here
			}
		}
		if alone {
			s.chooseAny() // the engine may have one for each of its loops
		}
		if file, err := openFile(s.file); err == nil { // else too many are open, and whoever wants the address opens it anew
			listeners = append(listeners, Listener{Address: a.text, File: file})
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

// empty forwards what waits in a socket or is about to, and closes it. Its goroutine ends soon, and forwards.emptying waits for it.
func (a *address) empty(s *socket) {
	if s.empties { // since its address was retired, before its program ended
		return
	}
	if s.left == 0 {
		s.left = now()
	}
	s.empties = true
	if s.extra || a.front[s.family] == nil {
		s.pause()
	}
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
				err = a.forwards.accept(file, func(netip.AddrPort) string { return a.target() })
				if errors.Is(err, errReset) {
					resets, err = resets+1, nil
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

// target returns where connections are forwarded to.
func (a *address) target() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.lockedTarget()
}

func (a *address) lockedTarget() string {
	if a.heir != "" {
		return a.heir
	}
	ip := a.host.IP
	if a.isAnywhere() {
		ip = net.IPv4(127, 0, 0, 1)
		if len(a.front) == 1 && a.front[launch.IPv6Only] != nil {
			ip = net.IPv6loopback
		}
	}
	return (&net.TCPAddr{IP: ip, Port: a.host.Port, Zone: a.host.Zone}).String()
}

// remove closes a socket in which nothing waits, or returns false. The kernel puts the last one of its array in its place, and until front is
// chosen again, new connections may come to any. So it must not be done while a program has one and is about to end.
func (a *address) remove(s *socket) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if n, _ := sockets.Queued(s.file); n > 0 || a.drains() && !a.forwards.hurry.Load() {
		return false
	}
	a.unlist(s)
	return true
}

// unlist closes a socket, and mirrors what the kernel then does to its array. a.mu is held.
func (a *address) unlist(s *socket) {
	list := a.all[s.family]
	i, last := slices.Index(list, s), len(list)-1
	list[i] = list[last]
	list = list[:last]
	a.all[s.family] = list
	if a.front[s.family] == nil && !slices.ContainsFunc(list, func(s *socket) bool { return !s.released }) {
		s.chooseAny() // of the engine's, as this one is paused
	}
	s.close()
	if len(list) > 1 {
		a.spread(s.family)
	}
}

// drains reports whether a program has a socket that is no longer in front. a.mu is held.
func (a *address) drains() bool {
	for _, list := range a.all {
		if slices.ContainsFunc(list, func(s *socket) bool { return s.left > 0 && !s.empties && !s.released }) {
			return true
		}
	}
	return false
}
