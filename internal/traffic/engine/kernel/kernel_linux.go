package kernel

import (
	"log/slog"

	"golang.org/x/sys/unix"
)

// Event is the readiness of a socket. Fd and Pad hold its Token.
type Event = unix.EpollEvent

const (
	pollRdHup    = unix.POLLRDHUP
	ipBindNoPort = unix.IP_BIND_ADDRESS_NO_PORT
	ipPortRange  = unix.IP_LOCAL_PORT_RANGE
	tcpQuickAck  = unix.TCP_QUICKACK

	tcpKeepIdle, tcpKeepInterval, tcpKeepCount = unix.TCP_KEEPIDLE, unix.TCP_KEEPINTVL, unix.TCP_KEEPCNT
	tcpUnsentLimit                             = unix.TCP_NOTSENT_LOWAT
	// tcpUnackedLimit is the option that closes a connection whose data stays unacknowledged for a
	// given time. unackedSecond is one second in that option's unit.
	tcpUnackedLimit, unackedSecond = unix.TCP_USER_TIMEOUT, 1000
)

// Open opens the epoll implementation, and logs a message if io_uring is unavailable.
func Open(log *slog.Logger) (Kernel, error) {
	k, err := openEpoll()
	if err == nil && k.ring == nil {
		log.Info("io_uring is not available to this process; small requests use slightly more CPU")
	}
	return k, err
}
