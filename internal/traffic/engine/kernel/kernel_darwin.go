package kernel

import "golang.org/x/sys/unix"

const (
	tcpKeepIdle, tcpKeepInterval, tcpKeepCount = unix.TCP_KEEPALIVE, unix.TCP_KEEPINTVL, unix.TCP_KEEPCNT
	tcpUnackedLimit, unackedSecond             = unix.TCP_RXT_CONNDROPTIME, 1
	tcpUnsentLimit                             = unix.TCP_NOTSENT_LOWAT
)
