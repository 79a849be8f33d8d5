// Package porttest finds and forwards TCP ports for tests.
package porttest

import (
	"io"
	"net"
	"net/netip"
	"syscall"
	"testing"
)

// Free returns an unused loopback address. Its port is left in TIME_WAIT, so for a minute Linux
// does not assign it as an ephemeral port. A server with SO_REUSEADDR can still bind it explicitly.
func Free(t testing.TB) string {
	t.Helper()
	addr, err := Reserve()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

// FreePort returns the port of an address from Free.
func FreePort(t testing.TB) int {
	t.Helper()
	return int(netip.MustParseAddrPort(Free(t)).Port())
}

// Reserve is Free for callers without a testing.TB.
func Reserve() (string, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	defer ln.Close()
	defer stopListening(ln.(*net.TCPListener))
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		return "", err
	}
	defer client.Close()
	server, err := ln.Accept()
	if err != nil {
		return "", err
	}
	server.Close() // the side that closes first enters TIME_WAIT
	io.Copy(io.Discard, client)
	return ln.Addr().String(), nil
}

// stopListening frees the port even if a child that a parallel test has forked holds a copy of the
// socket until it calls exec. Only Linux supports this, so errors are ignored.
func stopListening(ln *net.TCPListener) {
	if raw, err := ln.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) { syscall.Shutdown(int(fd), syscall.SHUT_RD) })
	}
}
