package tcpack

import (
	"time"

	"golang.org/x/sys/unix"
)

// minRetransmits is the number of retransmissions after which data counts as unacknowledged. At 10%
// packet loss, one or two consecutive losses are common.
const minRetransmits = 2

// Unacked reports whether data sent on the socket fd is still unacknowledged after being
// retransmitted. It does not block, and returns false if fd is not a TCP socket. If reported is
// true, the host is already reported as unreachable, and one retransmission is enough.
func Unacked(fd int, reported bool) bool {
	i, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	return err == nil && i.Unacked > 0 && (i.Retransmits >= minRetransmits || (reported && i.Retransmits > 0))
}

// minTimeout is the kernel's shortest time before a retransmission. It doubles with each one.
const minTimeout = 200 * time.Millisecond

// Silence returns for about how long the remote host has left data or keep-alive probes on the socket fd
// unanswered, or 0 if it has not. keepIdle is the socket's idle time before a probe.
func Silence(fd int, keepIdle time.Duration) time.Duration {
	i, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return 0
	}
	return silenceOf(i, keepIdle)
}

func silenceOf(i *unix.TCPInfo, keepIdle time.Duration) time.Duration {
	quiet := time.Duration(min(i.Last_ack_recv, i.Last_data_recv)) * time.Millisecond
	switch {
	case i.Retransmits > 0:
		// The connection may have been idle for up to keepIdle before. The number of retransmissions does not rule
		// that out, because each "host unreachable" undoes their backoff. So a long silence excludes that time.
		withoutIdle := max(quiet-keepIdle, keepIdle)
		return min(quiet, withoutIdle, minTimeout<<min(i.Retransmits, 16))
	case i.Probes > 0: // probes of a closed window can be minutes apart, so the last one may have just been sent
		return max(min(quiet-keepIdle, keepIdle*time.Duration(i.Probes)), 0)
	}
	return 0
}
