//go:build !linux && !darwin && !openbsd

package kernel

import "golang.org/x/sys/unix"

const (
	tcpKeepIdle, tcpKeepInterval, tcpKeepCount = unix.TCP_KEEPIDLE, unix.TCP_KEEPINTVL, unix.TCP_KEEPCNT
	tcpUnackedLimit, unackedSecond             = 0, 0
	tcpUnsentLimit                             = 0
)
