package listen

import (
	"errors"
	"net"
	"os"
	"sync"
	"time"
)

// deliverLimit is how long a connection accepted just before Close waits for a final Accept call. A
// loop that accepts until it gets an error makes that call within microseconds.
const deliverLimit = time.Second

// multiListener combines several sockets into one listener. The first Accept starts one goroutine
// per socket; callers that serve the sockets individually never call Accept. The goroutines exit on
// Close, or within deliverLimit if they hold a connection for a final Accept. Close does not wait
// for them, because its caller may hold a lock that the accepting goroutine needs, as the engine
// does.
type multiListener struct {
	lns       []net.Listener
	startOnce sync.Once
	accepted  chan result
	closing   chan struct{}
	ended     chan struct{} // closed when all goroutines have exited
	close     func() error
}

type result struct {
	conn net.Conn
	err  error
}

// joinListeners combines lns into one listener.
func joinListeners(lns []net.Listener) net.Listener {
	if len(lns) == 1 {
		return lns[0]
	}
	return newMultiListener(lns)
}

// sockets returns the individual sockets of lns.
func sockets(lns []net.Listener) []net.Listener {
	var all []net.Listener
	for _, ln := range lns {
		if many, ok := ln.(*multiListener); ok {
			all = append(all, many.lns...)
		} else {
			all = append(all, ln)
		}
	}
	return all
}

func closeAll(lns []net.Listener) error {
	var errs []error
	for _, ln := range lns {
		errs = append(errs, ln.Close())
	}
	return errors.Join(errs...)
}

func newMultiListener(lns []net.Listener) *multiListener {
	s := &multiListener{lns: lns, accepted: make(chan result), closing: make(chan struct{}), ended: make(chan struct{})}
	s.close = sync.OnceValue(func() error {
		close(s.closing)
		return closeAll(lns)
	})
	return s
}

// Sockets returns the individual sockets. A caller that serves them must not call Accept.
func (s *multiListener) Sockets() []net.Listener { return s.lns }

func (s *multiListener) startAccepting() {
	var wg sync.WaitGroup
	for _, ln := range s.lns {
		wg.Go(func() { s.acceptFrom(ln) })
	}
	go func() { // exits after the accepting goroutines
		wg.Wait()
		close(s.ended)
	}()
}

// acceptFrom delivers ln's connections and per-connection errors until ln is closed or its deadline
// passes.
func (s *multiListener) acceptFrom(ln net.Listener) {
	for {
		conn, err := ln.Accept()
		if errors.Is(err, net.ErrClosed) || errors.Is(err, os.ErrDeadlineExceeded) {
			return
		}
		s.deliver(result{conn, err})
	}
}

// deliver passes r to an Accept call. A connection accepted just before Close must still be
// delivered, because no other process can accept it any more.
func (s *multiListener) deliver(r result) {
	select {
	case s.accepted <- r:
		return
	case <-s.closing:
	}
	limit := time.NewTimer(deliverLimit)
	defer limit.Stop()
	select {
	case s.accepted <- r:
	case <-limit.C:
		if r.conn != nil {
			r.conn.Close()
		}
	}
}

// Accept returns the next connection. After Close or a deadline, it fails only once all accepted
// connections have been delivered.
func (s *multiListener) Accept() (net.Conn, error) {
	s.startOnce.Do(s.startAccepting)
	select {
	case r := <-s.accepted:
		return r.conn, r.err
	case <-s.ended:
	}
	select {
	case <-s.closing:
		return nil, net.ErrClosed
	default:
		return nil, os.ErrDeadlineExceeded
	}
}

// Addr returns the address of the first socket.
func (s *multiListener) Addr() net.Addr { return s.lns[0].Addr() }

func (s *multiListener) Close() error { return s.close() }

// SetDeadline makes Accept fail at t. After the deadline, the listener can only be closed.
func (s *multiListener) SetDeadline(t time.Time) error {
	for _, ln := range s.lns {
		if d, ok := ln.(interface{ SetDeadline(time.Time) error }); ok {
			if err := d.SetDeadline(t); err != nil {
				return err
			}
		}
	}
	return nil
}
