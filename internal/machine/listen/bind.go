package listen

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// bindAddr is a parsed listen address: a unix socket path, or a port and its IP addresses. As in
// package net, ":80", "0.0.0.0:80" and "[::]:80" are equivalent.
type bindAddr struct {
	path string
	port int // 0 for an ephemeral port, or if there is no port
	ips  []netip.Addr
}

// parseBind parses address and resolves its host name. It returns the zero bindAddr for an address
// that Open would reject.
func parseBind(address string) bindAddr {
	if path, ok := strings.CutPrefix(address, "unix:"); ok {
		return bindAddr{path: path}
	}
	host, text, err := net.SplitHostPort(address)
	port, perr := strconv.ParseUint(text, 10, 16)
	if err != nil || perr != nil || port == 0 {
		return bindAddr{}
	}
	return bindAddr{port: int(port), ips: resolve(host)}
}

// matches reports whether a socket bound to a is equivalent to the socket that Open would create
// for b.
func (b *bindAddr) matches(a net.Addr) bool {
	if b.path != "" {
		return a.Network() == "unix" && samePath(b.path, a.String())
	}
	tcp, ok := a.(*net.TCPAddr)
	if !ok || b.port == 0 || tcp.Port != b.port {
		return false
	}
	have := tcp.AddrPort().Addr().Unmap()
	return slices.ContainsFunc(b.ips, func(ip netip.Addr) bool {
		return ip == have || (ip.IsUnspecified() && have.IsUnspecified())
	})
}

// covers reports whether b matches every connection that arrives at a.
func (b *bindAddr) covers(a net.Addr) bool {
	tcp, ok := a.(*net.TCPAddr)
	return b.matches(a) || (ok && b.port != 0 && tcp.Port == b.port && slices.ContainsFunc(b.ips, netip.Addr.IsUnspecified))
}

// overlaps reports whether some connection can match both a and b.
func (b *bindAddr) overlaps(a net.Addr) bool {
	tcp, ok := a.(*net.TCPAddr)
	return ok && (b.covers(a) || (b.port != 0 && tcp.Port == b.port && tcp.AddrPort().Addr().IsUnspecified()))
}

// resolve returns the IP addresses of a host to listen on, or nil if the lookup fails.
func resolve(host string) []netip.Addr {
	if host == "" {
		return []netip.Addr{netip.IPv6Unspecified()}
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // Open reports lookup errors
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	return ips
}

// samePath reports whether two paths refer to the same socket, as paths under /run and /var/run do.
func samePath(a, b string) bool {
	if filepath.Clean(a) == filepath.Clean(b) {
		return true
	}
	x, xerr := os.Stat(a)
	y, yerr := os.Stat(b)
	return xerr == nil && yerr == nil && os.SameFile(x, y)
}
