package kernel

import (
	"net"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDialSetsAPortRangeThatExcludesNoPort(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	k, err := openEpoll()
	if err != nil {
		t.Fatal(err)
	}
	defer k.Release()
	fd, errno := k.Dial(&Target{Addr: ln.Addr().(*net.TCPAddr).AddrPort()})
	if errno != 0 && errno != syscall.EINPROGRESS {
		t.Fatal("Dial:", errno)
	}
	defer k.Close(fd)
	got, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_LOCAL_PORT_RANGE)
	if err == unix.ENOPROTOOPT {
		t.Skip("IP_LOCAL_PORT_RANGE needs Linux 6.3")
	}
	if err != nil || uint32(got) != 0xffff0000 {
		t.Errorf("IP_LOCAL_PORT_RANGE = %#x, %v; want 0xffff0000", uint32(got), err)
	}
}
