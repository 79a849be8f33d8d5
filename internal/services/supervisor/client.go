package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"time"

	"roost"
)

// Client asks a supervisor. Several goroutines may use it, and nothing has to be closed: each call has a connection of its own.
type Client struct {
	Version      string // of the supervisor
	Build        string // of its binary, as the function Build tells
	WithBalancer bool   // as in its Options
	path         string
}

// helloTime is more than a supervisor needs to say that it is there, also while another version takes its place.
const helloTime = 10 * time.Second

// Dial looks whether a supervisor answers at this socket. ErrNotRunning: nobody does.
func Dial(path string) (*Client, error) {
	c := &Client{path: path}
	ctx, cancel := context.WithTimeout(context.Background(), helloTime)
	defer cancel()
	answer, err := c.call(ctx, request{Call: "version"}, nil)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("the supervisor at %s runs, but has not answered for %v", path, helloTime)
	} else if err != nil {
		return nil, err
	}
	c.Version, c.Build, c.WithBalancer = answer.Version, answer.Build, answer.WithBalancer
	return c, nil
}

// Apply says which services are wanted, all of them. Others end. If it fails, nothing has changed.
//
// given are sockets that the engine had at addresses that are a service's now. released are those of addresses that no service has any
// more. Connections wait in both, so none is lost if the engine first stops accepting from the former, and goes on with the latter.
func (c *Client) Apply(ctx context.Context, services []roost.Service, given []Listener) (released []Listener, err error) {
	var sockets []Listener
	_, err = c.exchange(ctx, request{Call: "apply", Services: services, Addresses: addresses(given)}, given, &sockets)
	return sockets, err
}

// Status returns all services, in order of their names.
func (c *Client) Status(ctx context.Context) ([]Status, error) {
	answer, err := c.call(ctx, request{Call: "status"}, nil)
	return answer.Services, err
}

// Wake lets a service run now.
func (c *Client) Wake(ctx context.Context, id roost.ServiceID) error { return c.ask(ctx, "wake", id) }

// Sleep freezes a service that is silent. The next byte wakes it.
func (c *Client) Sleep(ctx context.Context, id roost.ServiceID) error { return c.ask(ctx, "sleep", id) }

// Stop ends a service. The next connection starts it.
func (c *Client) Stop(ctx context.Context, id roost.ServiceID) error { return c.ask(ctx, "stop", id) }

// Restart ends a service and starts it.
func (c *Client) Restart(ctx context.Context, id roost.ServiceID) error {
	return c.ask(ctx, "restart", id)
}

func (c *Client) ask(ctx context.Context, what string, id roost.ServiceID) error {
	_, err := c.call(ctx, request{Call: what, Service: id}, nil)
	return err
}

// Take returns duplicates of a service's listeners, with which the engine answers while Status.Refusing or Status.Relayed is set. They
// are closed when it no longer is.
//
// Trap: the program may get the same sockets, and then decides whether they block. Poll before accept.
func (c *Client) Take(ctx context.Context, id roost.ServiceID) (listeners []Listener, err error) {
	_, err = c.exchange(ctx, request{Call: "take", Service: id}, nil, &listeners)
	return listeners, err
}

// Logs copies the last lines of a service's output, and then what follows until ctx ends.
func (c *Client) Logs(ctx context.Context, id roost.ServiceID, lines int, follow bool, to io.Writer) error {
	conn, answer, err := c.open(ctx, request{Call: "logs", Service: id, Lines: lines, Follow: follow}, nil)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := answer.err(); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { conn.UnixConn.Close() })()
	if _, err := to.Write(conn.input); err != nil {
		return err
	}
	_, err = io.Copy(to, conn.UnixConn)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// Watch tells the state of all services, and then each change, also of the supervisor that takes this one's place. It returns when ctx
// ends, or with ErrNotRunning.
func (c *Client) Watch(ctx context.Context, f func(Event)) error {
	for {
		conn, answer, err := c.open(ctx, request{Call: "watch"}, nil)
		if err == nil {
			err = answer.err()
		}
		if err != nil {
			if conn != nil {
				conn.Close()
			}
			return err
		}
		stop := context.AfterFunc(ctx, func() { conn.UnixConn.Close() })
		for {
			var e Event
			if conn.receive(&e) != nil {
				break
			}
			f(e)
		}
		stop()
		conn.Close()
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// Upgrade lets another binary take the supervisor's place. It returns when that one answers. Programs and connections don't notice. If it
// can't take over, nothing has changed.
func (c *Client) Upgrade(ctx context.Context, path string) error {
	_, err := c.call(ctx, request{Call: "upgrade", Path: path}, nil)
	return err
}

// End ends all services and the supervisor, and returns when they have.
func (c *Client) End(ctx context.Context) error {
	_, err := c.call(ctx, request{Call: "end"}, nil)
	return err
}

// Kill is End without waiting for connections or programs.
func (c *Client) Kill(ctx context.Context) error {
	_, err := c.call(ctx, request{Call: "kill"}, nil)
	return err
}

func (c *Client) call(ctx context.Context, q request, with []Listener) (reply, error) {
	return c.exchange(ctx, q, with, nil)
}

// exchange asks and returns the answer, and the sockets that came along.
func (c *Client) exchange(ctx context.Context, q request, with []Listener, sockets *[]Listener) (reply, error) {
	conn, answer, err := c.open(ctx, q, with)
	if err != nil {
		return answer, err
	}
	defer conn.Close()
	if err := answer.err(); err != nil {
		return answer, err
	}
	if sockets != nil {
		*sockets, err = conn.take(answer.Addresses)
	}
	return answer, err
}

func (r reply) err() error {
	switch {
	case r.Unknown:
		return fmt.Errorf("%w%s", ErrUnknown, strings.TrimPrefix(r.Error, ErrUnknown.Error()))
	case r.Address != nil:
		return r.Address
	case r.Error != "":
		return errors.New(r.Error)
	}
	return nil
}

// open asks, and returns the first answer. A supervisor that is replaced just then doesn't answer, so the next one is asked.
func (c *Client) open(ctx context.Context, q request, with []Listener) (*conn, reply, error) {
	for again := false; ; again = true {
		conn, answer, err := c.tryOpen(ctx, q, with)
		if ctx.Err() != nil {
			if conn != nil { // the answer came just in time
				conn.Close()
			}
			return nil, reply{}, context.Cause(ctx)
		}
		if err == nil || again || !errors.Is(err, errNoAnswer) {
			return conn, answer, err
		}
	}
}

var errNoAnswer = errors.New("the supervisor ended before it answered")

func (c *Client) tryOpen(ctx context.Context, q request, with []Listener) (*conn, reply, error) {
	var dialer net.Dialer
	nc, err := dialer.DialContext(ctx, "unix", c.path)
	if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ENOENT) {
		return nil, reply{}, fmt.Errorf("%w at %s", ErrNotRunning, c.path)
	} else if err != nil {
		return nil, reply{}, err
	}
	conn := &conn{UnixConn: nc.(*net.UnixConn)}
	defer context.AfterFunc(ctx, func() { conn.UnixConn.Close() })()
	if err = conn.send(q, with); err == nil {
		var answer reply
		if err = conn.receive(&answer); err == nil {
			return conn, answer, nil
		}
	}
	conn.Close()
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		err = errNoAnswer
	}
	return nil, reply{}, err
}
