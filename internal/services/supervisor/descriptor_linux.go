package supervisor

import (
	"errors"
	"net"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"roost/internal/services/sockets"
)

// descriptor is an open socket that is not registered with Go's netpoller. With an os.File, this
// process would wake up for every connection that a program accepts.
type descriptor struct {
	mu sync.RWMutex // held while fd is in use
	fd int          // -1 after Close
}

// newDescriptor duplicates a file's socket.
func newDescriptor(f syscall.Conn) (*descriptor, error) {
	fd, err := duplicate(f)
	return &descriptor{fd: fd}, err
}

func duplicate(f syscall.Conn) (fd int, err error) {
	var failed error
	err = sockets.Control(f, func(n int) { fd, failed = unix.FcntlInt(uintptr(n), unix.F_DUPFD_CLOEXEC, 0) })
	if err = errors.Join(err, failed); err != nil {
		return -1, err
	}
	return fd, nil
}

// peerOf returns the credentials of the process at the other end of a unix socket.
func peerOf(c syscall.Conn) (peer *unix.Ucred, err error) {
	failed := sockets.Control(c, func(fd int) { peer, err = unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED) })
	return peer, errors.Join(failed, err)
}

// openFile duplicates a socket as an os.File, which stays registered with the netpoller until it is
// closed.
func openFile(of syscall.Conn) (*os.File, error) {
	fd, err := duplicate(of)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "listener"), nil
}

// SyscallConn gives access to the descriptor. Only Control is supported.
func (d *descriptor) SyscallConn() (syscall.RawConn, error) { return d, nil }

func (d *descriptor) Control(f func(fd uintptr)) error {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if d.fd < 0 {
		return net.ErrClosed
	}
	f(uintptr(d.fd))
	return nil
}

// Read is unsupported, because the netpoller does not watch the descriptor.
func (d *descriptor) Read(func(fd uintptr) bool) error { return errors.ErrUnsupported }

// Write is unsupported, like Read.
func (d *descriptor) Write(func(fd uintptr) bool) error { return errors.ErrUnsupported }

func (d *descriptor) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fd < 0 {
		return net.ErrClosed
	}
	err := unix.Close(d.fd)
	d.fd = -1
	return err
}
