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

	"roost/internal/services/sockets"
)

// forwards tracks the connections that a service's program cannot accept directly. Only clients on
// this host are forwarded, with their own source address. A client from another host is reset
// instead, because the program would see it as local and let it bypass its access rules.
type forwards struct {
	log func(warn bool, text string) // if nil, resets are not logged

	running   sync.WaitGroup
	emptying  sync.WaitGroup // goroutines that empty listeners
	skipDrain atomic.Bool    // makes those goroutines finish without waiting for draining programs
	gate      sync.RWMutex   // write-locked during an upgrade of the supervisor

	mu  sync.Mutex // guards the fields below
	all map[*forward]context.CancelFunc
	own map[netip.AddrPort]int // forward counts, by local address of our connection to a program

	handshakesEnd int64 // when the last listener that is being emptied can get no more connections
}

// forward is one forwarded connection. It can be interrupted at any time and resumed after an
// upgrade.
type forward struct {
	to      string
	ends    [2]*net.TCPConn // client and program; the latter is nil until connected
	pending [2][]byte       // read from ends[i], not yet written to the other end
	ended   [2]bool         // ends[i] has reached EOF or failed
	own     netip.AddrPort  // key in forwards.own
	caller  *program        // set if the client is the program itself
	hops    int             // how often the connection was forwarded before
}

const (
	dialTime       = 2 * time.Minute // dial timeout; the program's accept queue may be full
	maxForwardHops = 20
	loopbackDelay  = 50 * time.Millisecond // delay before forwarding a connection that looped back
)

var errReset = errors.New("the connection cannot be forwarded")

// targetFunc returns the address to forward a connection to, and the program if it is its own client.
type targetFunc func(client netip.AddrPort) (to string, caller *program)

// accept waits for a connection until the socket's deadline, and passes it to add.
func (f *forwards) accept(listener *os.File, target targetFunc) error {
	raw, err := listener.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Read(func(fd uintptr) bool {
		f.gate.RLock() // an upgrade must not miss a connection that is accepted but not yet listed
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

// add forwards an accepted connection. It returns errReset if the client is not local, or if target
// returns "".
func (f *forwards) add(fd int, target targetFunc) error {
	client, err := connOf(fd)
	if err != nil {
		return err
	}
	if client.RemoteAddr() == nil { // the client has already disconnected
		return client.Close()
	}
	to, caller := target(addressOf(client.RemoteAddr()))
	if _, ok := SourceFor(client, to); !ok {
		client.SetLinger(0)
		client.Close()
		return errReset
	}
	if hops := f.hops(client); hops < maxForwardHops {
		f.run(&forward{to: to, caller: caller, hops: hops, ends: [2]*net.TCPConn{client}})
		return nil
	}
	return client.Close() // only the supervisor still listens there
}

// report logs how many clients of an address were reset.
func (f *forwards) report(address string, resets int) {
	if resets > 0 && f.log != nil {
		f.log(true, fmt.Sprintf("%s: reset %d waiting clients from other hosts, because the program could not be given their socket", address, resets))
	}
}

// connOf converts a descriptor to a connection, and closes the descriptor.
func connOf(fd int) (*net.TCPConn, error) {
	file := os.NewFile(uintptr(fd), "connection")
	defer file.Close()
	c, err := net.FileConn(file)
	if err != nil {
		return nil, err
	}
	return c.(*net.TCPConn), nil
}

// hops returns how often a connection has already been forwarded. While sockets are being
// replaced, a forwarded connection can loop back to the supervisor.
func (f *forwards) hops(client *net.TCPConn) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.own[addressOf(client.RemoteAddr())]
}

func (f *forwards) run(c *forward) {
	ctx, cancel := context.WithCancel(context.Background())
	f.mu.Lock()
	if f.all == nil {
		f.all = map[*forward]context.CancelFunc{}
		f.own = map[netip.AddrPort]int{}
	}
	f.all[c] = cancel
	if c.ends[1] != nil {
		c.own = addressOf(c.ends[1].LocalAddr())
		f.own[c.own] = c.hops + 1
	}
	f.mu.Unlock()
	f.running.Add(1)
	go func() {
		defer f.running.Done()
		defer cancel()
		if c.run(ctx, f) && ctx.Err() != nil {
			return // leave it open for interrupt to collect
		}
		for _, end := range c.ends {
			if end != nil {
				end.Close()
			}
		}
		if c.caller != nil {
			c.caller.ownCalls.end(c.own)
		}
		f.mu.Lock()
		delete(f.all, c)
		delete(f.own, c.own)
		f.mu.Unlock()
	}()
}

// bind binds and records the source address of a connection to a program before it is dialed, so
// that the connection is recognized if it loops back.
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
			delete(f.own, c.own) // left from an earlier dial
			c.own = netip.AddrPortFrom(source, uint16(port))
			f.own[c.own] = c.hops + 1
		}
	})
	if err == nil && failed == nil && c.caller != nil {
		c.caller.callsItself(c.own, c.to)
	}
	return errors.Join(err, failed)
}

// expectHandshakes records that a listener which is being emptied may get connections until end.
func (f *forwards) expectHandshakes(end int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.handshakesEnd = max(f.handshakesEnd, end)
}

// awaitHandshakes waits until no listener that is being emptied can get more connections, but at most for limit.
func (f *forwards) awaitHandshakes(limit time.Duration) {
	deadline := now() + int64(limit)
	for {
		f.mu.Lock()
		wait := time.Duration(min(f.handshakesEnd, deadline) - now())
		f.mu.Unlock()
		if wait <= 0 {
			return
		}
		time.Sleep(wait)
	}
}

// interrupt stops all forwarding and returns the connections that must be resumed. The caller holds
// gate.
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

// run forwards the connection. It returns true if ctx interrupted it before it finished.
func (c *forward) run(ctx context.Context, f *forwards) bool {
	if c.ends[1] == nil {
		if c.hops > 0 {
			select {
			case <-time.After(loopbackDelay):
			case <-ctx.Done():
				return true
			}
		}
		conn, err := c.dial(ctx, f)
		if err != nil && ctx.Err() != nil {
			return true
		} else if err != nil {
			c.ends[0].SetLinger(0)
			return false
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

// dial connects to the target. If a later reload has closed the target, the service is back on the
// client's original destination, so dial falls back to that.
func (c *forward) dial(ctx context.Context, f *forwards) (net.Conn, error) {
	if c.caller != nil {
		done, ok := c.caller.ownCalls.beginDial()
		if !ok {
			return nil, errReset
		}
		defer done()
	}
	dialer := net.Dialer{Timeout: dialTime, Control: func(_, _ string, raw syscall.RawConn) error { return f.bind(c, raw) }}
	dialer.SetMultipathTCP(false)
	attempt := func() (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, "tcp", c.to)
		if c.caller != nil {
			c.caller.calledItself(c.own, c.to)
		}
		return conn, err
	}
	conn, err := attempt()
	if destination := addressOf(c.ends[0].LocalAddr()).String(); errors.Is(err, unix.ECONNREFUSED) && destination != c.to {
		c.to = destination
		return attempt()
	}
	return conn, err
}

// copy copies data from ends[i] to the other end. It returns true if it was interrupted.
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
		case err != nil: // one end failed, so reset both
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
	Ends    [2]int // descriptors; -1 if not yet connected
	Pending [2][]byte
	Ended   [2]bool
	Turns   int
}

func (c *forward) save(keep func(fd int)) savedForward {
	s := savedForward{To: c.to, Ends: [2]int{-1, -1}, Pending: c.pending, Ended: c.ended, Turns: c.hops}
	for i, end := range c.ends {
		if end != nil && sockets.Control(end, func(fd int) { s.Ends[i] = fd }) == nil {
			keep(s.Ends[i])
		}
	}
	return s
}

func (f *forwards) resume(s savedForward) {
	c := &forward{to: s.To, pending: s.Pending, ended: s.Ended, hops: s.Turns}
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
