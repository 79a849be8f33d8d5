package scrimplb

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"roost/internal/core"
)

// transport wraps memberlist's transport to make its connections cancelable, so that a dead seed
// cannot delay a restart.
type transport struct {
	*memberlist.NetTransport
	dial func(address string, timeout time.Duration) (net.Conn, error)
}

func newTransport(sockets *memberlist.NetTransport) (_ transport, hangUp context.CancelFunc) {
	ctx, hangUp := context.WithCancel(context.Background())
	return transport{sockets, func(address string, timeout time.Duration) (net.Conn, error) {
		if to, err := netip.ParseAddrPort(address); err != nil || core.Forbidden(to.Addr()) { // memberlist has already resolved names
			return nil, fmt.Errorf("%s is link-local or a metadata service", address)
		}
		c, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		return conn{c, context.AfterFunc(ctx, func() { c.Close() })}, nil
	}}, hangUp
}

func (t transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.dial(a.Addr, timeout)
}

type conn struct {
	net.Conn
	release func() bool
}

func (c conn) Close() error {
	c.release()
	return c.Conn.Close()
}
