package supervisor

import (
	"errors"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/services/sockets"
)

// selfCalls lets a program connect to the port that it bound, on loopback, by forwarding such
// connections to the instance that made them. Several programs on the host may have bound the same port,
// so each connection's owner is looked up, and connections from other processes are reset. A
// container has its own listener.
//
// Intercepting connect instead would slow down every outgoing connection, and make them fail while
// no supervisor runs.
type selfCalls struct {
	forwards *forwards
	running  sync.WaitGroup
	resuming sync.WaitGroup // after an upgrade, calls stay queued until their programs are added again

	mu        sync.Mutex // guards the fields below
	listeners []selfListener
	programs  map[*program]uint16 // ports of the programs that use the host's listeners
}

type selfListener struct {
	file      *os.File
	port      uint16   // set for a listener on the host
	container *program // set instead of port for a listener in a container
}

// add lets a program reach itself on a port of the host, unless it has a listener in its container.
func (c *selfCalls) add(p *program, port uint16) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.ContainsFunc(c.listeners, func(l selfListener) bool { return l.container == p }) {
		return nil
	}
	if c.programs == nil {
		c.programs = map[*program]uint16{}
	}
	c.programs[p] = port
	if slices.ContainsFunc(c.listeners, func(l selfListener) bool { return l.port == port }) {
		return nil
	}
	for _, ip := range []string{"127.0.0.1", "::1"} {
		file, err := listenFile(netip.AddrPortFrom(netip.MustParseAddr(ip), port))
		if err == nil {
			c.serve(selfListener{file: file, port: port})
		} else if ip == "127.0.0.1" { // ignore errors for ::1, since IPv6 may be disabled
			return err
		}
	}
	return nil
}

func listenFile(at netip.AddrPort) (*os.File, error) {
	ln, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
	if err != nil {
		return nil, err
	}
	defer ln.Close()
	return openFile(ln)
}

// addContainer serves a listener in the network namespace of a program's container. The listener is
// closed when the program exits.
func (c *selfCalls) addContainer(p *program, file *os.File) {
	c.resume(selfListener{file: file, container: p})
}

// resume serves a listener that is already open.
func (c *selfCalls) resume(l selfListener) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.serve(l)
}

// serve starts accepting from l until l is closed. The caller holds c.mu.
func (c *selfCalls) serve(l selfListener) {
	c.listeners = append(c.listeners, l)
	c.running.Go(func() {
		defer l.file.Close()
		c.resuming.Wait()
		for {
			err := c.forwards.accept(l.file, func(client netip.AddrPort) (string, *program) { return c.target(l, client) })
			if errors.Is(err, unix.EINVAL) { // it was shut down
				return
			} else if err != nil && !errors.Is(err, errReset) { // too many files are open
				<-time.After(synTime / 10)
			}
		}
	})
}

// target returns the address to forward a connection to, and the calling program. It returns "" if
// the client is not a program that bound this port.
func (c *selfCalls) target(l selfListener, client netip.AddrPort) (string, *program) {
	if l.container != nil {
		return l.container.target(), l.container
	}
	c.mu.Lock()
	programs := maps.Clone(c.programs)
	c.mu.Unlock()
	for p, port := range programs {
		if port != l.port {
			continue
		}
		if processes, _ := p.group.Processes(); sockets.Owns(client.Port(), processes) {
			return p.target(), p
		}
	}
	return "", nil
}

// remove closes the listeners that only the exited program p was using.
func (c *selfCalls) remove(p *program) {
	c.mu.Lock()
	defer c.mu.Unlock()
	port, onHost := c.programs[p]
	delete(c.programs, p)
	unused := onHost && !slices.Contains(slices.Collect(maps.Values(c.programs)), port)
	c.close(func(l selfListener) bool { return l.container == p || (unused && l.port == port) })
}

// yield frees a port on the host for a service address or a relayed program that needs it.
func (c *selfCalls) yield(port uint16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.close(func(l selfListener) bool { return l.container == nil && l.port == port })
}

// close shuts down the matching listeners, which frees their ports immediately and stops their
// goroutines. The caller holds c.mu.
func (c *selfCalls) close(which func(selfListener) bool) {
	c.listeners = slices.DeleteFunc(c.listeners, func(l selfListener) bool {
		if !which(l) {
			return false
		}
		sockets.Control(l.file, func(fd int) { unix.Shutdown(fd, unix.SHUT_RDWR) })
		return true
	})
}

// all returns the listeners of a program's container, or those of the host if container is nil.
func (c *selfCalls) all(container *program) []selfListener {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.listeners), func(l selfListener) bool { return l.container != container })
}
