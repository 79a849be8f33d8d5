package ack

import "golang.org/x/sys/unix"

// minRetransmits is the number of retransmissions after which data counts as unacknowledged. At 10%
// packet loss, one or two consecutive losses are common.
const minRetransmits = 2

// Unacked reports whether data sent on the socket fd is still unacknowledged after being
// retransmitted. It does not block, and returns false if fd is not a TCP socket. If reported is
// true, the host is already in doubt, and one retransmission is enough.
func Unacked(fd int, reported bool) bool {
	i, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	return err == nil && i.Unacked > 0 && (i.Retransmits >= minRetransmits || reported && i.Retransmits > 0)
}
