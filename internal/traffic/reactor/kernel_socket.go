package reactor

import (
	"net"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// keepIdle is Go's default for TCP keep-alive, in seconds. With its nine probes it finds a side that is gone after 2.5 minutes. A
// connection that requests share gets two, and ends after 45 s.
const keepIdle, sharedProbes = 15, 2

// setTCPOptions does nothing to a unix socket.
func setTCPOptions(fd int) {
	setsockopt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1)
	setsockopt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
	setsockopt(fd, unix.IPPROTO_TCP, tcpKeepIdle, keepIdle)
	setsockopt(fd, unix.IPPROTO_TCP, tcpKeepInterval, keepIdle)
}

// maxKernelUnsent bounds the bytes that wait in the socket of a client's HTTP/2 session, beside those in flight. The kernel would take
// megabytes of a download, and each later response would wait behind them.
const maxKernelUnsent = 128 << 10

// socketOptions is the part of a kernel that is the same on all systems.
type socketOptions struct{}

func (socketOptions) setOptions(fd int32) { setTCPOptions(int(fd)) }

// maxKeepInterval is the usual time between two probes. Nine of them take eleven minutes.
const maxKeepInterval = 75 * time.Second

func (socketOptions) setKeepAlive(fd int32, idle time.Duration) {
	if idle < 0 {
		setsockopt(int(fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE, 0)
		return
	}
	setsockopt(int(fd), unix.IPPROTO_TCP, tcpKeepIdle, int32(idle/time.Second))
	setsockopt(int(fd), unix.IPPROTO_TCP, tcpKeepInterval, int32(min(idle, maxKeepInterval)/time.Second))
}

func (socketOptions) limitUnsent(fd int32) {
	setsockopt(int(fd), unix.IPPROTO_TCP, tcpUnsentLimit, maxKernelUnsent)
}

func (to *target) setOptions(fd int) {
	if to.path != "" {
		return
	}
	if setTCPOptions(fd); to.shared {
		setSharedOptions(fd)
	}
}

func setSharedOptions(fd int) {
	setsockopt(fd, unix.IPPROTO_TCP, tcpKeepCount, sharedProbes)
	setsockopt(fd, unix.IPPROTO_TCP, tcpUnackedLimit, (1+sharedProbes)*keepIdle*unackedSecond)
}

// zone returns the index of the interface that a link-local address names, or 0.
func (to *target) zone() uint32 {
	name := to.addr.Addr().Zone()
	if name == "" {
		return 0
	}
	if link, err := net.InterfaceByName(name); err == nil {
		return uint32(link.Index)
	}
	index, _ := strconv.ParseUint(name, 10, 32)
	return uint32(index)
}

// setUp does what only Linux can do while it makes a descriptor. The caller holds syscall.ForkLock.
func setUp(fd int) {
	unix.CloseOnExec(fd)
	unix.SetNonblock(fd, true)
}

func socketPair() ([2]int, error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err == nil {
		setUp(fds[0])
		setUp(fds[1])
	}
	return fds, err
}
