package supervisor

import (
	"errors"
	"fmt"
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

// selfCalls lets programs connect to the port that they have bound, on loopback, and forwards those connections to their service's
// address. Several programs may have bound the same port, so on the host each caller is looked up, and other callers are reset. A
// container has a listener of its own.
type selfCalls struct {
	forwards *forwards
	running  sync.WaitGroup

	mu        sync.Mutex // guards what follows
	listeners []selfListener
	programs  map[*program]uint16 // that use the host's listeners, and their ports
}

type selfListener struct {
	file      *os.File
	port      uint16   // on the host
	container *program // instead of port
}

// add lets a program reach itself at a port of the host, unless it has a container's listener.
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
		} else if ip == "127.0.0.1" { // IPv6 may be off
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

// addContainer serves a listener in the network of a program's container, and closes it when the program ends.
func (c *selfCalls) addContainer(p *program, file *os.File) {
	c.resume(selfListener{file: file, container: p})
}

// resume serves a listener that is already open.
func (c *selfCalls) resume(l selfListener) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.serve(l)
}

// serve accepts until the listener is closed. c.mu is held.
func (c *selfCalls) serve(l selfListener) {
	c.listeners = append(c.listeners, l)
	c.running.Go(func() {
		defer l.file.Close()
		for {
			err := c.forwards.accept(l.file, func(client netip.AddrPort) string { return c.target(l, client) })
			if errors.Is(err, unix.EINVAL) { // it was shut down
				return
			} else if err != nil && !errors.Is(err, errReset) { // too many files are open
				<-time.After(synTime / 10)
			}
		}
	})
}

// target returns where a connection is forwarded to, or "" if it does not come from a program with this port.
func (c *selfCalls) target(l selfListener, client netip.AddrPort) string {
	if l.container != nil {
		return l.container.target()
	}
	c.mu.Lock()
	programs := maps.Clone(c.programs)
	c.mu.Unlock()
	for p, port := range programs {
		if port != l.port {
			continue
		}
		if processes, _ := p.group.Processes(); sockets.Owns(client.Port(), processes) {
			return p.target()
		}
	}
	return ""
}

// target returns the address at which a program is reached from this host, also before it is ready.
func (p *program) target() string {
	if p.gate != nil {
		if probes := p.gate.probes.Load(); probes != nil {
			return fmt.Sprint("127.0.0.1:", probes.port)
		}
	}
	return p.address.target()
}

// remove closes the listeners that only an ended program has used.
func (c *selfCalls) remove(p *program) {
	c.mu.Lock()
	defer c.mu.Unlock()
	port, onHost := c.programs[p]
	delete(c.programs, p)
	unused := onHost && !slices.Contains(slices.Collect(maps.Values(c.programs)), port)
	c.close(func(l selfListener) bool { return l.container == p || unused && l.port == port })
}

// yield frees a port of the host for a socket that really needs it.
func (c *selfCalls) yield(port uint16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.close(func(l selfListener) bool { return l.container == nil && l.port == port })
}

// close shuts listeners down, which frees their ports at once and ends their goroutines. c.mu is held.
func (c *selfCalls) close(which func(selfListener) bool) {
	c.listeners = slices.DeleteFunc(c.listeners, func(l selfListener) bool {
		if !which(l) {
			return false
		}
		if raw, err := l.file.SyscallConn(); err == nil {
			raw.Control(func(fd uintptr) { unix.Shutdown(int(fd), unix.SHUT_RDWR) })
		}
		return true
	})
}

// all returns the listeners of a program's container, or those of the host if container is nil.
func (c *selfCalls) all(container *program) []selfListener {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.listeners), func(l selfListener) bool { return l.container != container })
}
