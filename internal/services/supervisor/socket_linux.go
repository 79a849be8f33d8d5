package supervisor

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"roost/internal/format/human"
	"roost/internal/services/launch"
)

// socket is a listening socket of an address.
type socket struct {
	file            *descriptor
	family          launch.Family
	left            int64 // when new connections were diverted from it; 0 if they were not
	released        bool  // handed to the engine; kept only for its position in the array
	beingEmptied    bool  // no program holds it, and it is being emptied or closed
	getsConnections bool  // it gets a share of new connections, instead of only the front socket
	extra           bool  // a surplus socket from the engine; programs accept from only one
	cookie          uint64
}

// openSocket opens a listening socket on host. With first, it fails if another process uses the
// address; otherwise it shares the port with existing sockets. family applies only to wildcard
// addresses.
func openSocket(host *net.TCPAddr, family launch.Family, first bool) (*socket, error) {
	anywhere := host.IP == nil || host.IP.IsUnspecified()
	domain := unix.AF_INET6
	name := unix.Sockaddr(nil)
	if ip := host.IP.To4(); (ip != nil && !anywhere) || (anywhere && family == launch.IPv4) {
		a := &unix.SockaddrInet4{Port: host.Port}
		if !anywhere {
			a.Addr = [4]byte(ip)
		}
		domain = unix.AF_INET
		name = a
		family = launch.IPv4
	} else {
		a := &unix.SockaddrInet6{Port: host.Port}
		if !anywhere {
			a.Addr = [16]byte(host.IP.To16())
			family = launch.IPv6
		}
		if host.Zone != "" {
			device, err := net.InterfaceByName(host.Zone)
			if err != nil {
				return nil, err
			}
			a.ZoneId = uint32(device.Index)
		}
		name = a
	}
	fd, err := unix.Socket(domain, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	share := func() error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) }
	err = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
	if err == nil && !first {
		err = share()
	}
	if err == nil && domain == unix.AF_INET6 {
		only := 0
		if family == launch.IPv6Only {
			only = 1
		}
		err = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, only)
	}
	if err == nil {
		err = unix.Bind(fd, name)
	}
	if err == nil && first {
		err = share()
	}
	if err == nil {
		err = unix.Listen(fd, -1) // the backlog is capped at net.core.somaxconn
	}
	var cookie uint64
	if err == nil {
		cookie, err = unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_COOKIE)
	}
	if err != nil {
		unix.Close(fd)
		return nil, err
	}
	return &socket{file: &descriptor{fd: fd}, family: family, cookie: cookie}, nil
}

// adoptSocket duplicates a listening socket that another process opened, and sets SO_REUSEPORT on
// it.
func adoptSocket(f *os.File) (*socket, error) {
	file, err := newDescriptor(f)
	if err != nil {
		return nil, err
	}
	s := &socket{file: file}
	err = s.control(func(fd int) (err error) {
		if listens, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); err != nil || listens == 0 {
			return errors.Join(err, errors.New("not a listening socket"))
		}
		switch domain, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN); domain {
		case unix.AF_INET:
			s.family = launch.IPv4
		case unix.AF_INET6:
			s.family = launch.IPv6
			if only, _ := unix.GetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY); only != 0 {
				s.family = launch.IPv6Only
			}
		default:
			return errors.New("not a TCP socket")
		}
		s.cookie, err = unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_COOKIE)
		if err != nil {
			return err
		}
		return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1)
	})
	if err != nil {
		file.Close()
		return nil, err
	}
	return s, nil
}

func (s *socket) control(f func(fd int) error) error {
	var failed error
	err := s.file.Control(func(fd uintptr) { failed = f(int(fd)) })
	return errors.Join(err, failed)
}

func (s *socket) port() (port int, err error) {
	err = s.control(func(fd int) (err error) {
		port, err = portOf(fd)
		return err
	})
	return port, err
}

func portOf(fd int) (int, error) {
	name, err := unix.Getsockname(fd)
	switch name := name.(type) {
	case *unix.SockaddrInet4:
		return name.Port, err
	case *unix.SockaddrInet6:
		return name.Port, err
	}
	return 0, err
}

// choose distributes new connections evenly among the sockets at the given positions in the
// kernel's SO_REUSEPORT array for this address and family. It needs no privileges. If a position
// has no socket, the kernel chooses by hash.
func (s *socket) choose(places ...int) error {
	return s.attach(unix.SO_ATTACH_REUSEPORT_CBPF, evenly(places))
}

// ifFromPort returns the start of a program, which sends the connection from one source port to the position to.
func ifFromPort(source netip.AddrPort, to int) []unix.SockFilter {
	const network = 1<<32 - 0x100000 // SKF_NET_OFF
	headerLen := uint32(40)
	if source.Addr().Is4() {
		headerLen = 20
	}
	return []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_ABS, K: network + headerLen},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: uint32(source.Port()), Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: uint32(to)},
	}
}

// evenly returns a program that picks one of places at random.
func evenly(places []int) (program []unix.SockFilter) {
	const random = 1<<32 - 0x1000 + 56 // SKF_AD_OFF + SKF_AD_RANDOM
	if len(places) > 1 {
		program = []unix.SockFilter{
			{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: random},
			{Code: unix.BPF_ALU | unix.BPF_MOD | unix.BPF_K, K: uint32(len(places))},
		}
	}
	for i, place := range places {
		if i < len(places)-1 {
			program = append(program, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: uint32(i), Jf: 1})
		}
		program = append(program, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: uint32(place)})
	}
	return program
}

// chooseAny undoes choose for all sockets in the array.
func (s *socket) chooseAny() error {
	return s.control(func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_REUSEPORT_BPF, 0) })
}

// pause drops incoming SYN packets, so that clients retransmit them after a second. Handshakes in
// progress continue. Some kernels allow this only for root.
func (s *socket) pause() error {
	const flags, syn, ack = 13, 2, 16 // offset and bits of the TCP flags
	return s.attach(unix.SO_ATTACH_FILTER, []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: flags},
		{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: syn | ack},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: syn, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1<<32 - 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
	})
}

func (s *socket) unpause() error {
	return s.control(func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) })
}

func (s *socket) attach(option int, program []unix.SockFilter) error {
	p := unix.SockFprog{Len: uint16(len(program)), Filter: (*unix.SockFilter)(unsafe.Pointer(&program[0]))}
	return s.control(func(fd int) error { return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, option, &p) })
}

// close shuts the socket down for every process that holds it.
func (s *socket) close() {
	s.control(func(fd int) error { return unix.Shutdown(fd, unix.SHUT_RDWR) })
	s.file.Close()
}

func listenError(text string, err error) error {
	return fmt.Errorf("listen on %s: %w", text, human.ExplainPrivilegedPort(err, text))
}
