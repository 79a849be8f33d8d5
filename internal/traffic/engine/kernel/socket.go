package kernel

import (
	"net"
	"net/netip"
	"strconv"
	"syscall"
	"time"

	"roost/internal/traffic/engine/kernel/tcpack"

	"golang.org/x/sys/unix"
)

// keepIdle is Go's default TCP keep-alive interval, in seconds. With the default of nine probes, a
// silent peer is detected after 2.5 minutes. A connection shared by many requests uses sharedProbes
// instead, and is closed after 45 s.
const keepIdle, sharedProbes = 15, 2

// nodeProbeInterval is the interval between unanswered probes of a node, in seconds. It takes nine lost probes
// to conclude that the node's machine is gone, and ordinary packet loss hardly causes that many.
const nodeProbeInterval = 3

// nodeProbes lets the kernel give up no sooner than with its default of nine probes at the interval keepIdle.
const nodeProbes = 9 * keepIdle / nodeProbeInterval

// SetTCPOptions enables TCP_NODELAY and keep-alive. It has no effect on a Unix socket.
func SetTCPOptions(fd int) { setTCPOptions(fd, keepIdle) }

func setTCPOptions(fd int, probeInterval int32) {
	setsockopt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1)
	setsockopt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
	setsockopt(fd, unix.IPPROTO_TCP, tcpKeepIdle, keepIdle)
	setsockopt(fd, unix.IPPROTO_TCP, tcpKeepInterval, probeInterval)
}

// socketOptions implements the kernel methods that are the same on all systems.
type socketOptions struct{}

func (socketOptions) SetOptions(fd int32) { SetTCPOptions(int(fd)) }

// maxKeepInterval is the usual interval between keep-alive probes. Nine probes take eleven minutes.
const maxKeepInterval = 75 * time.Second

func (socketOptions) SetKeepAlive(fd int32, idle time.Duration) {
	if idle < 0 {
		setsockopt(int(fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE, 0)
		return
	}
	setsockopt(int(fd), unix.IPPROTO_TCP, tcpKeepIdle, int32(idle/time.Second))
	setsockopt(int(fd), unix.IPPROTO_TCP, tcpKeepInterval, int32(min(idle, maxKeepInterval)/time.Second))
}

func (socketOptions) Silence(fd int32) time.Duration {
	return tcpack.Silence(int(fd), keepIdle*time.Second)
}

func (socketOptions) LimitUnsent(fd int32, bytes int) {
	setsockopt(int(fd), unix.IPPROTO_TCP, tcpUnsentLimit, int32(bytes))
}

func (socketOptions) AckNow(fd int32) { setsockopt(int(fd), unix.IPPROTO_TCP, tcpQuickAck, 1) }

// allPorts is the port range 0 to 65535, with the upper bound in the high 16 bits. The system's range
// still applies. Linux normally tries all even ports before an odd one, so connect is slow once half of the
// ports to a node are taken. Since 6.8, a socket with a range of its own tries them in sequence. Kernels
// before 6.3 reject the option, which is harmless.
const allPorts = -1 << 16

func (to *Target) setOptions(fd int) {
	if to.Path != "" {
		return
	}
	setsockopt(fd, unix.IPPROTO_IP, ipPortRange, allPorts)
	if to.Small {
		startSmall(int32(fd))
	}
	if to.Shared {
		SetTCPOptions(fd)
		SetSharedOptions(fd)
	} else {
		setTCPOptions(fd, nodeProbeInterval)
		setsockopt(fd, unix.IPPROTO_TCP, tcpKeepCount, nodeProbes)
	}
}

// SetSharedOptions detects a silent peer sooner, for a connection that many requests share.
func SetSharedOptions(fd int) {
	setsockopt(fd, unix.IPPROTO_TCP, tcpKeepCount, sharedProbes)
	setsockopt(fd, unix.IPPROTO_TCP, tcpUnackedLimit, (1+sharedProbes)*keepIdle*unackedSecond)
}

// Zone returns the interface index for the zone of a link-local address, or 0.
func (to *Target) Zone() uint32 {
	name := to.Addr.Addr().Zone()
	if name == "" {
		return 0
	}
	if link, err := net.InterfaceByName(name); err == nil {
		return uint32(link.Index)
	}
	index, _ := strconv.ParseUint(name, 10, 32)
	return uint32(index)
}

// setUp makes fd close-on-exec and nonblocking, which only Linux can do when it creates the
// descriptor. The caller must hold syscall.ForkLock.
func setUp(fd int) {
	unix.CloseOnExec(fd)
	unix.SetNonblock(fd, true)
}

// SocketPair returns two connected, nonblocking Unix sockets.
func SocketPair() ([2]int, error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err == nil {
		setUp(fds[0])
		setUp(fds[1])
	}
	return fds, err
}

// BindSource binds fd to a source address. Where the system supports it, port selection is deferred
// to connect, because a port reserved by bind cannot be used for any other node.
func BindSource(fd int, from netip.Addr) syscall.Errno {
	if !from.IsValid() {
		return 0
	}
	setsockopt(fd, unix.IPPROTO_IP, ipBindNoPort, 1)
	return bind(fd, &Target{Addr: netip.AddrPortFrom(from, 0)})
}
