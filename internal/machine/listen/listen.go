// Package listen opens listening sockets and manages their TLS certificates.
//
// No other process can bind the address of an open listener. TLS handshakes never wait for a
// reload, because they read certificates through one atomic pointer. If a changed file is unusable,
// the old certificate stays in use.
//
// Session ticket keys are stored in the *tls.Config, so call [Certs.TLS] once and keep the result
// for the lifetime of the listener. That Config picks up changed files automatically.
package listen

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"roost/internal/format/human"
)

const (
	// lookupTimeout limits the lookup of a host name to listen on, so that startup without DNS
	// fails instead of hanging.
	lookupTimeout = 5 * time.Second
	// answerTimeout limits the dial that tests whether a unix socket is in use. The kernel
	// completes that dial without involving the socket's owner.
	answerTimeout = time.Second
	// socketMode allows only the owner and group to connect, because the socket gives access to
	// every pool.
	socketMode fs.FileMode = 0o660
)

// maxUnixPath is the maximum length of a unix socket path: the size of sun_path without its final
// NUL.
const maxUnixPath = len(syscall.RawSockaddrUnix{}.Path) - 1

// Open listens on host:port, :port (all interfaces, IPv4 and IPv6), [v6]:port or unix:/path. The
// error explains the cause and wraps the system error.
//
// A unix socket gets mode 0660 and is removed when the listener is closed. A stale socket left by a
// dead process is replaced, but a socket in use is not. By Go's defaults, accepted TCP connections
// have TCP_NODELAY set, and the backlog is the system limit (net.core.somaxconn).
func Open(address string) (net.Listener, error) {
	open := openTCP
	name, unix := strings.CutPrefix(address, "unix:")
	if unix {
		open = openUnix
	}
	ln, err := open(name)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", address, err)
	}
	return ln, nil
}

func openTCP(address string) (net.Listener, error) {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, fmt.Errorf("%w; want host:port, :port, [v6]:port or unix:/path", systemError(err))
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return nil, fmt.Errorf("port %q is not a number from 0 to 65535", port)
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	ln, err := listenConfig(nil).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, explain(err, address)
	}
	return newLazyListener(ln)
}

// listenConfig returns a configuration for plain TCP. Go enables Multipath TCP where available, but
// that adds overhead to every connection from clients that do not use it, and neither splice nor
// the event loops can handle its sockets.
func listenConfig(control func(network, address string, c syscall.RawConn) error) *net.ListenConfig {
	lc := &net.ListenConfig{Control: control}
	lc.SetMultipathTCP(false)
	return lc
}

// explain adds advice for the operator to a system error.
func explain(err error, address string) error {
	switch err = systemError(err); {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%w by another process", err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%w; no interface of this machine has that address", err)
	}
	return human.ExplainPrivilegedPort(err, address)
}

func openUnix(path string) (net.Listener, error) {
	if !filepath.IsAbs(path) {
		return nil, errors.New("the path of a unix socket must be absolute, as in unix:/run/roost.sock")
	}
	if len(path) > maxUnixPath {
		return nil, fmt.Errorf("the path has %d bytes; the limit for a unix socket is %d", len(path), maxUnixPath)
	}
	ln, err := net.Listen("unix", path)
	if errors.Is(err, syscall.EADDRINUSE) {
		if err := removeStale(path); err != nil {
			return nil, err
		}
		ln, err = net.Listen("unix", path)
	}
	if err != nil {
		return nil, systemError(err)
	}
	// Until now the umask determined the mode. Connecting requires write permission, which the
	// usual umask (022) grants only to the owner.
	if err := os.Chmod(path, socketMode); err != nil {
		ln.Close()
		return nil, fmt.Errorf("set socket permissions: %w", systemError(err))
	}
	return ln, nil
}

// removeStale removes a unix socket whose process has exited.
//
// Two processes, A and B, may find the same stale socket at once. If A removes the file and binds,
// B must not remove A's new socket, which would make A unreachable. B therefore checks that the
// file is still the one that it dialed. A small race remains between that check and the removal,
// but starting the same balancer twice at once is already an operator error.
func removeStale(path string) error {
	found, err := os.Lstat(path)
	if err != nil {
		return systemError(err)
	}
	if found.Mode().Type() != fs.ModeSocket {
		return errors.New("the path exists and is not a socket")
	}
	conn, err := net.DialTimeout("unix", path, answerTimeout)
	if err == nil {
		conn.Close()
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("%w by another process", syscall.EADDRINUSE)
	}
	if now, err := os.Lstat(path); err != nil || !os.SameFile(found, now) {
		return fmt.Errorf("%w by another process that is starting", syscall.EADDRINUSE)
	}
	if err := os.Remove(path); err != nil {
		return fmt.Errorf("remove the socket of a process that has exited: %w", systemError(err))
	}
	return nil
}

// systemError strips from err the context that our own messages already include.
func systemError(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err
	}
	if addr, ok := errors.AsType[*net.AddrError](err); ok {
		return errors.New(addr.Err)
	}
	return err
}
