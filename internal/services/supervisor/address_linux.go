package supervisor

import (
	"errors"
	"fmt"
	"maps"
	"net"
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

// address is where clients connect to a service. New connections come to its front sockets, one for each family that programs here have
// asked for. A program has the one that was in front when it bound its port. Before it ends, another one takes that place.
//
// Each further instance has sockets of its own beside them. While one instance listens or more, new connections come to its sockets alone, one
// or the other by chance.
//
// What is left in a socket without a program is accepted here and forwarded to the front ones. That is a way for few connections: those
// that waited for the first program when it is one for IPv4 alone, or for one that died while it was told to end.
type address struct {
	text     string // of the configuration
	host     *net.TCPAddr
	forwards *forwards
	beside   bool // it overlaps another one

	mu    sync.Mutex                  // guards what follows
	all   map[launch.Family][]*socket // as the kernel's array has them
	front map[launch.Family]*socket
	known map[launch.Family]bool // what the program before asked for
	heir  string                 // where its clients go now: another address overlaps it. "": nowhere else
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
	return &address{text: text, host: host, forwards: f, all: map[launch.Family][]*socket{}, front: map[launch.Family]*socket{}, known: map[launch.Family]bool{}}, nil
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

// open is for a program that nobody knows yet. Most take a socket for both families.
func (a *address) open() error {
	isNew := !a.isOurs()
	first := isNew && !a.beside
	s, err := openSocket(a.host, launch.IPv6, first)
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
}

// String is the address with the port that it got.
func (a *address) String() string {
	host, _, _ := net.SplitHostPort(a.text)
	return net.JoinHostPort(host, strconv.Itoa(a.host.Port))
}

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

// listener returns the front socket for a program that binds a family.
//
// An address with a host has one socket. Programs that bind both families cope with clients of one. Those that bind IPv4 alone don't cope
// with a socket of IPv6, so an address without a host has one for each family that is asked for.
func (a *address) listener(family launch.Family) (*socket, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if s := a.front[family]; s != nil {
		return s, nil
	}
	if a.isOther(family) {
		return nil, errOtherFamily
	}
	err := net.ErrClosed
	if a.isAnywhere() {
		var s *socket
		if s, err = openSocket(a.host, family, false); err == nil {
			a.add(s)
			return s, nil
		}
	}
	for _, s := range a.front {
		return s, nil // the wrong one is better than none
	}
	return nil, listenError(a.text, err)
}

// another returns a socket of a further instance, which has taken some.
func (a *address) another(family launch.Family, taken []*socket) (*socket, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.isOther(family) {
		return nil, errOtherFamily
	}
	if a.front[family] == nil { // the first one got another family, too
		for family = range a.front {
			break
		}
	}
	for _, s := range taken {
		if s.family == family {
			return s, nil
		}
	}
	a.spread(family) // or the kernel would choose the new one, too
	s, err := openSocket(a.host, family, false)
	if err != nil {
		return nil, listenError(a.text, err)
	}
	a.all[s.family] = append(a.all[s.family], s)
	return s, nil
}

// isAnywhere reports whether the address has no host.
func (a *address) isAnywhere() bool { return a.host.IP == nil || a.host.IP.IsUnspecified() }

// isOther reports whether clients can't reach the address by a family.
func (a *address) isOther(family launch.Family) bool {
	return !a.isAnywhere() && a.host.IP.To4() != nil && family == launch.IPv6Only
}

// errOtherFamily is for a program that also binds IPv6, where it is reached by IPv4 alone.
var errOtherFamily = errors.New("the address is of the other family")

// settle empties the front sockets that a program did not ask for. It returns true if it may still ask, as the one before did: then it
// has to be called once more, finally.
func (a *address) settle(taken []*socket, finally bool) (later bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for family, s := range a.front {
		switch {
		case slices.Contains(taken, s):
		case a.known[family] && !finally:
			later = true
		default:
			delete(a.front, family)
			a.empty(s)
		}
	}
	return later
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
		} else if a.replace(old) != nil {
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

// leave takes back what a program had that has ended.
func (a *address) leave(taken []*socket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	clear(a.known)
	for _, s := range taken {
		a.known[s.family] = true
		s.takes = false
		if a.front[s.family] == s && slices.ContainsFunc(a.all[s.family], func(s *socket) bool { return s.takes }) {
			a.replace(s) // other instances take what waits here, and what comes
		}
		switch {
		case a.front[s.family] == s:
			s.unpause()
		case !s.released:
			a.empty(s)
		}
	}
}

// leaveFurther is leave for a further instance.
func (a *address) leaveFurther(taken []*socket) {
	a.take(taken, false)
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range taken {
		if !s.released {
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
		for wait := synTime - time.Duration(now()-s.left); ; wait = synTime / 100 {
			file.SetReadDeadline(time.Now().Add(wait))
			err := error(nil)
			for err == nil {
				err = a.forwards.accept(file, a.target())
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

// target is where connections are forwarded to.
func (a *address) target() string {
	a.mu.Lock()
	heir := a.heir
	a.mu.Unlock()
	if heir != "" {
		return heir
	}
	ip := a.host.IP
	if ip == nil || ip.IsUnspecified() {
		ip = net.IPv4(127, 0, 0, 1)
		a.mu.Lock()
		if len(a.front) == 1 && a.front[launch.IPv6Only] != nil {
			ip = net.IPv6loopback
		}
		a.mu.Unlock()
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
	return true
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
