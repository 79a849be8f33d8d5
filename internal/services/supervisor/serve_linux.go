package supervisor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/services/lifecycle"
	"roost/internal/services/sockets"
	"roost/internal/services/supervisor/output"
	"roost/internal/services/supervisor/protocol"
)

// accept serves clients until the listener is closed.
func (s *supervisor) accept() {
	for {
		c, err := s.listener.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil { // too many files are open
			s.log(true, "failed to accept a connection on the supervisor's socket: "+err.Error())
			time.Sleep(time.Second)
			continue
		}
		s.running.Go(func() { s.serve(&protocol.Conn{UnixConn: c}, nil) })
	}
}

// serve handles the calls of one client. If first is not nil, it is the reply to a call that was
// made before this process was upgraded.
func (s *supervisor) serve(c *protocol.Conn, first *protocol.Reply) {
	defer c.Close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stop := make(chan struct{})
	defer close(stop)
	s.running.Go(func() {
		select {
		case <-s.over: // leave a second to reply to clients that wait for shutdown
			c.SetReadDeadline(time.Now())
			c.SetWriteDeadline(time.Now().Add(time.Second))
			cancel()
		case <-stop:
		}
	})
	if err := allowed(c); err != nil {
		c.SetDeadline(time.Now().Add(time.Second))
		c.Read(make([]byte, 1)) // otherwise the client's write could fail before it reads the error
		c.Send(protocol.Reply{Error: err.Error()}, nil)
		return
	}
	if first != nil && c.Send(first, nil) != nil {
		return
	}
	for {
		var q protocol.Request
		if c.Receive(&q) != nil {
			return
		}
		if !s.answer(ctx, c, q) {
			return
		}
	}
}

// allowed rejects clients other than root and our own user, because a client can start programs as
// our user.
func allowed(c *protocol.Conn) error {
	peer, err := peerOf(c)
	if err != nil {
		return err
	}
	if own := os.Geteuid(); peer.Uid != 0 && int(peer.Uid) != own {
		return fmt.Errorf("only root and the supervisor's own user may connect: it runs as user %d, and you are user %d", own, peer.Uid)
	}
	return nil
}

// answer handles one request. It returns false if the connection should be closed.
func (s *supervisor) answer(ctx context.Context, c *protocol.Conn, q protocol.Request) bool {
	given, err := c.Take(q.Addresses)
	if err == nil && (q.Call == "apply" || q.Call == "upgrade" || q.Call == "await_orphans") {
		err = s.awaitOrphans()
	}
	if err != nil {
		protocol.CloseAll(given)
		return c.Send(protocol.Reply{Error: err.Error()}, nil) == nil
	}
	a := protocol.Reply{Version: s.o.Version}
	with := []protocol.Listener(nil)
	switch q.Call {
	case "version":
		a.Build = Build(ThisBinary)
		a.WithBalancer = s.o.WithBalancer
	case "apply":
		with, err = s.apply(c, q.Services, given)
		given = nil
		defer protocol.CloseAll(with)
	case "await_orphans":
	case "status":
		a.Services = s.all()
	case "loads":
		a.Loads = make([]lifecycle.Load, len(q.IDs))
		for n, id := range q.IDs {
			err = errors.Join(err, s.with(protocol.Request{Service: id}, func(v *service) { v.do(func() { a.Loads[n] = v.first.load() }) }))
		}
	case "wake", "sleep", "stop", "restart":
		err = s.command(q)
	case "open_requests":
		err = s.with(q, func(v *service) { v.do(func() { v.awaitedAt = time.Now() }) })
	case "take":
		err = s.with(q, func(v *service) {
			v.do(func() {
				for _, f := range v.address.files() {
					if file, err := openFile(f); err == nil { // fails if too many files are open
						with = append(with, protocol.Listener{Address: v.address.text, File: file})
					}
				}
			})
		})
		defer protocol.CloseAll(with)
	case "logs":
		return s.logs(ctx, c, q)
	case "watch":
		s.events(ctx, c)
		return false
	case "upgrade":
		err = s.upgrade(c, q.Path)
	case "end", "kill":
		s.killsOrphans.CompareAndSwap(false, q.Call == "kill")
		s.end(q.Within)
		if q.Call == "kill" {
			s.kill()
		}
		<-s.over
		s.forwards.emptying.Wait() // so that the ports are free for the next supervisor
		// That wait may have used up the second that serve leaves for the reply.
		c.SetWriteDeadline(time.Now().Add(time.Second))
	default:
		err = fmt.Errorf("supervisor version %s does not support %q; upgrade the supervisor", s.o.Version, q.Call)
	}
	protocol.CloseAll(given)
	if err != nil {
		a.Error = err.Error()
		a.Unknown = errors.Is(err, protocol.ErrUnknown)
		a.Address, _ = errors.AsType[*protocol.AddressError](err)
	}
	a.Addresses = protocol.Addresses(with)
	return c.Send(a, with) == nil
}

// command passes an operator's command to a service and to those in q.IDs. No round of decisions comes between them.
func (s *supervisor) command(q protocol.Request) error {
	e := map[string]lifecycle.Event{"wake": lifecycle.Wake, "sleep": lifecycle.Sleep, "stop": lifecycle.Stop, "restart": lifecycle.Restart}[q.Call]
	if q.AsClient {
		e = lifecycle.Waiting{}
	}
	s.calls.Lock()
	defer s.calls.Unlock()
	for _, id := range slices.Insert(q.IDs, 0, q.Service) {
		v := s.services[id]
		if v == nil {
			return fmt.Errorf("%w: %s", protocol.ErrUnknown, id)
		}
		v.do(func() { v.step(e) })
	}
	return nil
}

// hasDisconnected reports whether the client has closed its connection.
func hasDisconnected(c *protocol.Conn) (gone bool) {
	err := sockets.Control(c, func(fd int) {
		n, _, err := unix.Recvfrom(fd, make([]byte, 1), unix.MSG_PEEK|unix.MSG_DONTWAIT)
		gone = n <= 0 && err != unix.EAGAIN && err != unix.EINTR
	})
	return gone || err != nil
}

// with calls f with the service that q names.
func (s *supervisor) with(q protocol.Request, f func(*service)) error {
	s.calls.RLock()
	defer s.calls.RUnlock()
	v := s.services[q.Service]
	if v == nil {
		return fmt.Errorf("%w: %s", protocol.ErrUnknown, q.Service)
	}
	f(v)
	return nil
}

func (s *supervisor) all() (all []protocol.Status) {
	s.calls.RLock()
	defer s.calls.RUnlock()
	for _, id := range slices.Sorted(maps.Keys(s.services)) {
		if status, ok := s.services[id].current(); ok {
			all = append(all, status)
		}
	}
	return all
}

func (s *supervisor) logs(ctx context.Context, c *protocol.Conn, q protocol.Request) bool {
	var o *output.Collector
	if err := s.with(q, func(v *service) { o = v.output }); err != nil {
		return c.Send(protocol.Reply{Error: err.Error(), Unknown: true}, nil) == nil
	}
	if c.Send(protocol.Reply{}, nil) == nil {
		o.Follow(s.whileOpen(ctx, c), q.Lines, q.Follow, func(text []byte) error {
			_, err := c.Write(text)
			return err
		})
	}
	return false
}

func (s *supervisor) events(ctx context.Context, c *protocol.Conn) {
	all, next := s.watch()
	defer s.unwatch(next)
	if c.Send(protocol.Reply{Version: s.o.Version}, nil) != nil {
		return
	}
	for _, status := range all {
		if c.Send(protocol.Event{Service: &status}, nil) != nil {
			return
		}
	}
	open := s.whileOpen(ctx, c)
	for {
		select {
		case e, ok := <-next:
			if !ok || c.Send(e, nil) != nil {
				return
			}
		case <-open.Done():
			return
		}
	}
}

// whileOpen returns a context that ends when the client closes its connection.
func (s *supervisor) whileOpen(ctx context.Context, c *protocol.Conn) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	s.running.Go(func() {
		defer cancel()
		c.Read(make([]byte, 1))
	})
	return ctx
}
