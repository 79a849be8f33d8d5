package kernel

import (
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// lockReceive is SOCK_RCVBUF_LOCK, for SO_BUF_LOCK.
const lockReceive = 2

// Before Linux 5.14, only SO_RCVBUF ends the kernel's tuning. The buffer then cannot exceed twice net.core.rmem_max,
// usually 416 KiB, which allows about 3 Gbit/s at this round trip.
const maxRoundTripWithoutLock = 500 * time.Microsecond

func getsockopt[T any](fd int32, level, name int) (value T, ok bool) {
	size := uint32(unsafe.Sizeof(value))
	_, _, errno := syscall.RawSyscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(level), uintptr(name),
		uintptr(unsafe.Pointer(&value)), uintptr(unsafe.Pointer(&size)), 0)
	return value, errno == 0
}

func receiveBuffer(fd int32) int {
	size, _ := getsockopt[int32](fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
	return int(size)
}

// setReceiveBuffer allows for the kernel, which doubles the value.
func setReceiveBuffer(fd int32, size int) {
	setsockopt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, int32(size/2))
}

func setBufferLock(fd int32, lock int32) (supported bool) {
	return setsockopt(int(fd), unix.SOL_SOCKET, unix.SO_BUF_LOCK, lock) == 0
}

// startSmall must precede connect, which offers the first window. A buffer that is still locked then, as before
// Linux 5.14, limits the window to 64 KiB for good.
func startSmall(fd int32) {
	setReceiveBuffer(fd, SmallBuffer)
	setBufferLock(fd, 0)
}

// keepSmall follows connect. The first reads would otherwise grow the buffer, on loopback to over a megabyte.
func keepSmall(fd int32) { setBufferLock(fd, lockReceive) }

func tcpInfo(fd int32) unix.TCPInfo {
	info, _ := getsockopt[unix.TCPInfo](fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	return info
}

func (socketOptions) LockReceiveBuffer(fd int32, evenForGood bool) (time.Duration, bool) {
	roundTrip := time.Duration(tcpInfo(fd).Min_rtt) * time.Microsecond
	if roundTrip == 0 || setBufferLock(fd, lockReceive) {
		return roundTrip, roundTrip != 0
	}
	size := receiveBuffer(fd)
	if roundTrip > maxRoundTripWithoutLock && size != SmallBuffer && !evenForGood {
		return roundTrip, false
	}
	setReceiveBuffer(fd, size)
	return roundTrip, true
}

func (socketOptions) UnlockReceiveBuffer(fd int32) { setBufferLock(fd, 0) }

func (o socketOptions) GrowReceiveBuffer(fd int32, size int) {
	before := receiveBuffer(fd)
	if before >= size {
		return
	}
	if !setBufferLock(fd, 0) {
		setReceiveBuffer(fd, size)
		setsockopt(int(fd), unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP, int32(size))
		return
	}
	o.RaiseReceiveBuffer(fd, size)
	if receiveBuffer(fd) > before { // otherwise the kernel's tuning is the only way to grow
		setBufferLock(fd, lockReceive)
	}
}

func (socketOptions) RaiseReceiveBuffer(fd int32, size int) {
	// SO_RCVBUF is subject to net.core.rmem_max, which is far below the limit of the kernel's own tuning. But TCP also
	// grows an unlocked buffer and its window to fit SO_RCVLOWAT, by a factor from 1 to 2 that depends on the kernel.
	setsockopt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, int32(size/2))
	if receiveBuffer(fd) < size/4*3 {
		setsockopt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, int32(size))
	}
	setsockopt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1)
}

func (socketOptions) ShrinkReceiveBuffer(fd int32, size int) bool {
	m := memoryInfo(fd)
	isFull := m[unix.SK_MEMINFO_RMEM_ALLOC] >= m[unix.SK_MEMINFO_RCVBUF]/4*3 && tcpInfo(fd).Rcv_wnd == 0 // always 0 before Linux 6.2
	if isFull && size < int(m[unix.SK_MEMINFO_RCVBUF]) {
		setReceiveBuffer(fd, size)
	}
	return isFull
}

func (socketOptions) SocketMemory(fd int32) int {
	m := memoryInfo(fd)
	return int(m[unix.SK_MEMINFO_RMEM_ALLOC] + m[unix.SK_MEMINFO_WMEM_QUEUED] + m[unix.SK_MEMINFO_FWD_ALLOC])
}

func (socketOptions) Delivered(fd int32) (int64, time.Duration) {
	// Data is also sent to a peer that is gone, and a peer that does not read still acknowledges window probes.
	info := tcpInfo(fd)
	return int64(info.Bytes_acked), time.Duration(max(info.Last_data_sent, info.Last_ack_recv)) * time.Millisecond
}

func memoryInfo(fd int32) [unix.SK_MEMINFO_VARS]uint32 {
	m, _ := getsockopt[[unix.SK_MEMINFO_VARS]uint32](fd, unix.SOL_SOCKET, unix.SO_MEMINFO)
	return m
}
