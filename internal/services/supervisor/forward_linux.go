package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// forwards are the connections that a service's program can't accept by itself. Only clients on this host are forwarded, from their own
// address. A client from another host would look like a local one to the program, and pass its access rules, so it is reset instead.
type forwards struct {
	log func(warn bool, text string) // nil: resets are not logged

	running  sync.WaitGroup
	emptying sync.WaitGroup // listeners
	hurry    atomic.Bool    // emptying has to end now
	gate     sync.RWMutex   // closed while the process is replaced

	mu  sync.Mutex // guards what follows
	all map[*forward]context.CancelFunc
	own map[netip.AddrPort]int // our ends of connections to programs, and how often each was forwarded
}

// forward is one connection. It can be interrupted at any time, and goes on in another process.
type forward struct {
	to      string
	ends    [2]*net.TCPConn // the client, and the program, which is nil before it was reached
	pending [2][]byte       // read from one, and not yet written to the other
	ended   [2]bool         // all of it was
	own     netip.AddrPort  // of forwards.own
	turns   int             // before this one
}

const (
	dialTime = 2 * time.Minute // for which the program's queue may be full
	maxTurns = 20
	turnTime = 50 * time.Millisecond // before a connection that came back is forwarded again
)

var errReset = errors.New("the connection cannot be forwarded")

// accept waits for a connection until the socket's deadline, and passes it to add.
func (f *forwards) accept(listener *os.File, target func(client netip.AddrPort) string) error {
	raw, err := listener.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Read(func(fd uintptr) bool {
		f.gate.RLock() // no connection is between the socket and the list when the process is replaced
		defer f.gate.RUnlock()
		n, _, err := unix.Accept4(int(fd), unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC)
		switch err {
		case nil:
			failed = f.add(n, target)
		case unix.EAGAIN:
			return false
		case unix.EINTR, unix.ECONNABORTED:
		default:
			failed = err
		}
		return true
	})
	return errors.Join(err, failed)
}

// add forwards an accepted connection. It returns errReset if the client is not local, or if target returns "".
func (f *forwards) add(fd int, target func(client netip.AddrPort) string) error {
	client, err := connOf(fd)
	if err != nil {
		return err
	}
	if client.RemoteAddr() == nil { // it has gone already
		return client.Close()
	}
	to := target(addressOf(client.RemoteAddr()))
	if _, ok := SourceFor(client, to); !ok {
		client.SetLinger(0)
		client.Close()
		return errReset
	}
	if turns := f.turns(client); turns < maxTurns {
		f.run(&forward{to: to, turns: turns, ends: [2]*net.TCPConn{client}})
		return nil
	}
	return client.Close() // nobody else listens any more
}

// report logs the clients of an address that were reset.
func (f *forwards) report(address string, resets int) {
	if resets > 0 && f.log != nil {
		f.log(true, fmt.Sprintf("%s: reset %d waiting clients from other hosts, because the program could not be given their socket", address, resets))
	}
}

// connOf makes a connection of a descriptor.
func connOf(fd int) (*net.TCPConn, error) {
	file := os.NewFile(uintptr(fd), "connection")
	defer file.Close()
	c, err := net.FileConn(file)
	if err != nil {
		return nil, err
	}
	return c.(*net.TCPConn), nil
}

// turns returns how often a connection was forwarded already. While sockets come and go, it may come back to us.
func (f *forwards) turns(client *net.TCPConn) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.own[addressOf(client.RemoteAddr())]
}

func (f *forwards) run(c *forward) {
	ctx, cancel := context.WithCancel(context.Background())
	f.mu.Lock()
	if f.all == nil {
		f.all, f.own = map[*forward]context.CancelFunc{}, map[netip.AddrPort]int{}
	}
	f.all[c] = cancel
	if c.ends[1] != nil {
		c.own = addressOf(c.ends[1].LocalAddr())
		f.own[c.own] = c.turns + 1
	}
	f.mu.Unlock()
	f.running.Add(1)
	go func() {
		defer f.running.Done()
		defer cancel()
		if c.run(ctx, f) && ctx.Err() != nil {
			return // interrupt wants it
		}
		for _, end := range c.ends {
			if end != nil {
				end.Close()
			}
		}
		f.mu.Lock()
		delete(f.all, c)
		delete(f.own, c.own)
		f.mu.Unlock()
	}()
}

// bind chooses our address of a connection to a program before it is made, so that we know it when it comes back to us.
func (f *forwards) bind(c *forward, raw syscall.RawConn) error {
	source, ok := SourceFor(c.ends[0], c.to)
	if !ok {
		return errReset
	}
	if source.Zone() != "" { // the kernel chooses the same address
		return nil
	}
	var failed error
	err := raw.Control(func(fd uintptr) {
		var name unix.Sockaddr = &unix.SockaddrInet6{Addr: source.As16()}
		if source.Is4() {
			name = &unix.SockaddrInet4{Addr: source.As4()}
		}
		if failed = unix.Bind(int(fd), name); failed != nil {
			return
		}
		var port int
		if port, failed = portOf(int(fd)); failed == nil {
			f.mu.Lock()
			defer f.mu.Unlock()
			delete(f.own, c.own) // of an earlier dial
			c.own = netip.AddrPortFrom(source, uint16(port))
			f.own[c.own] = c.turns + 1
		}
	})
	return errors.Join(err, failed)
}

// interrupt stops all, and returns those that have to go on. gate is closed.
func (f *forwards) interrupt() (open []*forward) {
	f.mu.Lock()
	for _, cancel := range f.all {
		cancel()
	}
	f.mu.Unlock()
	f.running.Wait()
	for c := range f.all {
		open = append(open, c)
	}
	clear(f.all)
	return open
}

// run reports whether there is more to do, which is so when ctx ends.
func (c *forward) run(ctx context.Context, f *forwards) bool {
	if c.ends[1] == nil {
		if c.turns > 0 {
			select {
			case <-time.After(turnTime):
			case <-ctx.Done():
				return true
			}
		}
		conn, err := c.dial(ctx, f)
		if err != nil {
			return ctx.Err() != nil
		}
		c.ends[1] = conn.(*net.TCPConn)
	}
	for _, end := range c.ends {
		end.SetDeadline(time.Time{})
	}
	defer context.AfterFunc(ctx, func() {
		for _, end := range c.ends {
			end.SetDeadline(time.Unix(1, 0))
		}
	})()
	var more [2]bool
	var both sync.WaitGroup
	for i := range c.ends {
		both.Go(func() { more[i] = c.copy(i) })
	}
	both.Wait()
	return more[0] || more[1]
}

// dial connects to the target. A later reload may have closed that one, and then the client's own destination has the service again.
func (c *forward) dial(ctx context.Context, f *forwards) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTime, Control: func(_, _ string, raw syscall.RawConn) error { return f.bind(c, raw) }}
	dialer.SetMultipathTCP(false)
	conn, err := dialer.DialContext(ctx, "tcp", c.to)
	if destination := addressOf(c.ends[0].LocalAddr()).String(); errors.Is(err, unix.ECONNREFUSED) && destination != c.to {
		c.to = destination
		return dialer.DialContext(ctx, "tcp", c.to)
	}
	return conn, err
}

// copy brings what one end says to the other. It returns true when it was interrupted.
func (c *forward) copy(i int) bool {
	from, to := c.ends[i], c.ends[1-i]
	buffer := make([]byte, 16<<10)
	for !c.ended[i] {
		n, err := to.Write(c.pending[i])
		c.pending[i] = c.pending[i][n:]
		if err == nil {
			n, err = from.Read(buffer)
			c.pending[i] = buffer[:n]
		}
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			return true
		case err == io.EOF:
			c.ended[i] = true
			to.CloseWrite()
		case err != nil: // one is gone, so the other is told
			c.ended[i] = true
			for _, end := range c.ends {
				end.SetLinger(0)
				end.Close()
			}
		}
	}
	return false
}

type savedForward struct {
	To      string
	Ends    [2]int // -1: not yet
	Pending [2][]byte
	Ended   [2]bool
	Turns   int
}

func (c *forward) save(keep func(fd int)) savedForward {
	s := savedForward{To: c.to, Ends: [2]int{-1, -1}, Pending: c.pending, Ended: c.ended, Turns: c.turns}
	for i, end := range c.ends {
		if end == nil {
			continue
		}
		if raw, err := end.SyscallConn(); err == nil {
			raw.Control(func(fd uintptr) { s.Ends[i] = int(fd) })
			keep(s.Ends[i])
		}
	}
	return s
}

func (f *forwards) resume(s savedForward) {
	c := &forward{to: s.To, pending: s.Pending, ended: s.Ended, turns: s.Turns}
	for i, fd := range s.Ends {
		if fd < 0 {
			continue
		}
		unix.CloseOnExec(fd)
		end, err := connOf(fd)
		if err != nil {
			return
		}
		c.ends[i] = end
	}
	f.run(c)
}
