package hostnames

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"sync"
	"time"
)

// These values are those of package net, which cannot dial a given list of addresses.
const (
	fallbackDelay = 300 * time.Millisecond // head start of the first address family (RFC 6555)
	minDialTime   = 2 * time.Second        // smallest part of the timeout that one address gets
)

// Dial is like d.DialContext, but resolves a host name with Lookup.
func (r *Resolver) Dial(ctx context.Context, d *net.Dialer, network, addr string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(addr)
	_, err := netip.ParseAddr(host)
	hasName := network == "tcp" && host != "" && err != nil
	if !hasName {
		return d.DialContext(ctx, network, addr)
	}
	ips, _, err := r.lookup(ctx, host, timeLeft(ctx), true)
	if err != nil {
		return nil, err
	}
	if len(ips) == 0 {
		return nil, &net.DNSError{Name: host, Err: "no address", IsNotFound: true}
	}
	c, err := dialAddresses(ctx, d, ips, port)
	if err != nil {
		r.noteDialFailed(host)
	}
	return c, err
}

func dialAddresses(ctx context.Context, d *net.Dialer, ips []netip.Addr, port string) (net.Conn, error) {
	var preferred, fallback []string
	for _, ip := range ips {
		to := net.JoinHostPort(ip.Unmap().String(), port)
		if ip.Unmap().Is4() == ips[0].Unmap().Is4() {
			preferred = append(preferred, to)
		} else {
			fallback = append(fallback, to)
		}
	}
	if len(fallback) == 0 {
		return dialInOrder(ctx, d, preferred)
	}
	return dialFamilies(ctx, d, preferred, fallback)
}

// dialFamilies races two address families. If both fail, it returns the error of the preferred one.
func dialFamilies(ctx context.Context, d *net.Dialer, preferred, fallback []string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var second net.Conn
	var racer sync.WaitGroup
	failed := make(chan struct{})
	racer.Go(func() {
		select {
		case <-ctx.Done():
			return
		case <-failed:
		case <-time.After(fallbackDelay):
		}
		second, _ = dialInOrder(ctx, d, fallback)
		if second != nil {
			cancel()
		}
	})
	first, err := dialInOrder(ctx, d, preferred)
	if err == nil {
		cancel()
	} else {
		close(failed)
	}
	racer.Wait()
	if second == nil {
		return first, err
	}
	if first != nil {
		first.Close()
	}
	return second, nil
}

// dialInOrder returns the first connection that succeeds, or else the first error. It splits the time
// between the addresses.
func dialInOrder(ctx context.Context, d *net.Dialer, addrs []string) (_ net.Conn, firstErr error) {
	for i, addr := range addrs {
		limited := *d
		if left := timeLeft(ctx); left > 0 {
			limited.Timeout = max(left/time.Duration(len(addrs)-i), minDialTime)
		}
		c, err := limited.DialContext(ctx, "tcp", addr)
		if err == nil {
			return c, nil
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return nil, firstErr
}

// timeLeft returns the time until the deadline of ctx, or 0 if it has none.
func timeLeft(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return max(time.Until(deadline), 1)
	}
	return 0
}
