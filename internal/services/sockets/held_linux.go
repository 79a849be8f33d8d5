package sockets

import (
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// holder identifies a socket by a process and its descriptor number there.
type holder struct{ pid, fd int }

// socketsOf returns the sockets of the processes, by inode. It returns nil if processes is empty,
// or if we may not read their descriptors.
func socketsOf(processes []int) map[uint32]holder {
	if len(processes) == 0 {
		return nil
	}
	inodes := map[uint32]holder{}
	for _, pid := range processes {
		path := "/proc/" + strconv.Itoa(pid) + "/fd"
		dir, err := os.Open(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil
		}
		names, _ := dir.Readdirnames(-1)
		dir.Close()
		for _, name := range names {
			link, _ := os.Readlink(path + "/" + name)
			if number, ok := strings.CutPrefix(link, "socket:["); ok {
				inode, _ := strconv.ParseUint(strings.TrimSuffix(number, "]"), 10, 32)
				fd, _ := strconv.Atoi(name)
				inodes[uint32(inode)] = holder{pid, fd}
			}
		}
	}
	return inodes
}

// each calls f with the key and a duplicate of each socket that is still open. Unlike sock_diag, this also
// works for sockets in a container's network namespace.
func each(sockets map[uint32]holder, f func(inode uint32, fd int)) {
	byProcess := map[int][]uint32{}
	for inode, h := range sockets {
		byProcess[h.pid] = append(byProcess[h.pid], inode)
	}
	for pid, inodes := range byProcess {
		process, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			continue
		}
		for _, inode := range inodes {
			if fd, err := unix.PidfdGetfd(process, sockets[inode].fd, 0); err == nil {
				f(inode, fd)
				unix.Close(fd)
			}
		}
		unix.Close(process)
	}
}

// activity describes the sockets of a program.
type activity struct {
	ports     []uint16          // ports that it listens on
	listeners map[uint32]holder // TCP listeners, and unix listeners with a path
	clients   []accepted
	uploaded  map[Ends]uint64 // as in Connections
	uploads   bool            // an outbound connection has unsent bytes
}

// inspect finds the client connections among the sockets of a program that listens on port, and
// possibly on other ports. The program's connections to itself do not count as clients.
func inspect(sockets map[uint32]holder, port uint16, processes []int) activity {
	found := activity{ports: []uint16{port}, listeners: map[uint32]holder{}, uploaded: map[Ends]uint64{}}
	connections := map[Ends]*unix.TCPInfo{}
	each(sockets, func(inode uint32, fd int) {
		name, _ := unix.Getsockname(fd)
		if path, ok := name.(*unix.SockaddrUnix); ok {
			// The kernel keeps no timestamps for unix sockets, so treat them as busy.
			if isUnixClient(fd, path.Name, processes) {
				found.clients = append(found.clients, accepted{path: path.Name, unanswered: true})
			} else if isPath(path.Name) && isListener(fd) {
				found.listeners[inode] = sockets[inode]
			}
			return
		}
		local := addrPort(name, nil)
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		switch remote := addrPort(unix.Getpeername(fd)); {
		case err != nil:
		case remote.IsValid():
			connections[Ends{local, remote}] = info
		case isListener(fd):
			found.listeners[inode] = sockets[inode]
			found.ports = append(found.ports, local.Port())
		}
	})
	for c, info := range connections {
		switch {
		case connections[Ends{c.Remote, c.Local}] != nil:
		case slices.Contains(found.ports, c.Local.Port()):
			a := accepted{client: c.Remote}
			a.setTimes(info)
			found.clients = append(found.clients, a)
		default:
			found.uploaded[c] = info.Bytes_sent
			found.uploads = found.uploads || info.Notsent_bytes > 0
		}
	}
	return found
}

// isUnixClient reports whether a unix socket was accepted from another program. An accepted socket
// has the name of its listener.
func isUnixClient(fd int, name string, processes []int) bool {
	kind, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	if !isPath(name) || kind == unix.SOCK_DGRAM {
		return false
	}
	if _, err := unix.Getpeername(fd); err != nil {
		return false
	}
	peer, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	return err == nil && !slices.Contains(processes, int(peer.Pid))
}

// isPath reports whether a unix socket's name is a path. Client sockets can have abstract names too.
func isPath(name string) bool { return name != "" && name[0] != '@' }

func isListener(fd int) bool {
	listens, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ACCEPTCONN)
	return listens != 0
}

// addrPort converts the result of getsockname or getpeername. The result is invalid for families
// other than IPv4 and IPv6.
func addrPort(a unix.Sockaddr, _ error) netip.AddrPort {
	switch a := a.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port))
	}
	return netip.AddrPort{}
}

// KeepAlive turns on TCP keep-alive for a program's client connections. The kernel then closes the
// connection of a vanished client after one idle minute and another minute of probes.
func KeepAlive(port uint16, processes ...int) {
	theirs := socketsOf(processes)
	ports := inspect(theirs, port, processes).ports
	each(theirs, func(_ uint32, fd int) {
		if !addrPort(unix.Getpeername(fd)).IsValid() || !slices.Contains(ports, addrPort(unix.Getsockname(fd)).Port()) {
			return
		}
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 10)
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPCNT, 6)
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, 60)
	})
}

// Holds reports whether any of the processes has socket open. It returns true if that cannot be
// determined.
func Holds(socket syscall.Conn, processes []int) bool {
	var stat unix.Stat_t
	Control(socket, func(fd int) { unix.Fstat(fd, &stat) })
	theirs := socketsOf(processes)
	return theirs == nil || theirs[uint32(stat.Ino)] != holder{}
}
