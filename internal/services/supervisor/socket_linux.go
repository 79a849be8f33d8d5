package supervisor

import (
	"errors"
	"fmt"
	"net"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"roost/internal/services/launch"
)

// socket is a listening socket of an address.
type socket struct {
	file     *descriptor
	family   launch.Family
	left     int64 // since when new connections go elsewhere; 0: they come here
	released bool  // it is the engine's, and only counts
	empties  bool  // no program has it
	takes    bool  // new connections come here beside others, or instead of those in front
	extra    bool  // it is one of several that the engine had, and programs accept from one
	cookie   uint64
}

// openSocket opens a socket of an address. The first one is refused if somebody else has the address; others share it. The family is that
// of the address if it has a host.
func openSocket(host *net.TCPAddr, family launch.Family, first bool) (*socket, error) {
	anywhere := host.IP == nil || host.IP.IsUnspecified()
	domain, name := unix.AF_INET6, unix.Sockaddr(nil)
	if ip := host.IP.To4(); ip != nil && !anywhere || anywhere && family == launch.IPv4 {
		a := &unix.SockaddrInet4{Port: host.Port}
		if !anywhere {
			a.Addr = [4]byte(ip)
		}
		domain, name, family = unix.AF_INET, a, launch.IPv4
	} else {
		a := &unix.SockaddrInet6{Port: host.Port}
		if !anywhere {
			a.Addr, family = [16]byte(host.IP.To16()), launch.IPv6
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
		err = unix.Listen(fd, -1) // as many as net.core.somaxconn allows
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

// adoptSocket shares a listening socket that somebody else opened.
func adoptSocket(f *os.File) (*socket, error) {
	file, err := newDescriptor(f)
	if err != nil {
		return nil, err
	}
	s := &socket{file: file}
	err = s.control(func(fd int) (err error) {
		if listens, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); err != nil || listens == 0 {
			return errors.Join(err, errors.New("it does not listen"))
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
			return errors.New("it is not of TCP")
		}
		if s.cookie, err = unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_COOKIE); err != nil {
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

// choose gives all new connections to some of the sockets that share an address and a family, to each as many: the kernel's array has them
// at these places. Every user may do that. Where there is none, the kernel chooses by hash.
func (s *socket) choose(places ...int) error {
	const random = 1<<32 - 0x1000 + 56 // SKF_AD_OFF + SKF_AD_RANDOM
	var program []unix.SockFilter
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
	return s.attach(unix.SO_ATTACH_REUSEPORT_CBPF, program)
}

// chooseAny undoes choose for all of them.
func (s *socket) chooseAny() error {
	return s.control(func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_REUSEPORT_BPF, 0) })
}

// pause drops the packets that would begin a connection, so that clients send them again after a second. Those that have begun go on. Some
// kernels let only root do that.
func (s *socket) pause() error {
	const flags, syn, ack = 13, 2, 16 // of the TCP header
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

// close ends the socket for all who have it.
func (s *socket) close() {
	s.control(func(fd int) error { return unix.Shutdown(fd, unix.SHUT_RDWR) })
	s.file.Close()
}

func listenError(text string, err error) error {
	if errors.Is(err, unix.EACCES) {
		return fmt.Errorf("listen on %s: %w; ports below 1024 need root or CAP_NET_BIND_SERVICE", text, err)
	}
	return fmt.Errorf("listen on %s: %w", text, err)
}
