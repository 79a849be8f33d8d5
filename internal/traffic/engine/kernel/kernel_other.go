//go:build !linux

package kernel

import (
	"log/slog"
	"syscall"

	"golang.org/x/sys/unix"
)

// Event mirrors the fields of unix.EpollEvent.
type Event struct {
	Events  uint32
	Fd, Pad int32
}

// pollRdHup is not needed on macOS, which reports POLLHUP instead. On the BSDs, the peer's
// half-close is detected by reading.
const pollRdHup = 0

const ipBindNoPort, ipPortRange, tcpQuickAck = 0, 0, 0

func bind(fd int, local *Target) syscall.Errno {
	_, address := local.sockaddr()
	return errnoOf(unix.Bind(fd, address))
}

// Open opens the poll(2) implementation.
func Open(*slog.Logger) (Kernel, error) { return OpenPoll(unix.Poll) }

// setsockopt sets a socket option. It ignores options that the system lacks, whose name is 0.
func setsockopt(fd, level, name int, value int32) {
	if name != 0 {
		unix.SetsockoptInt(fd, level, name, int(value))
	}
}
