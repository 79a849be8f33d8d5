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
	"time"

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

// each calls f with a duplicate of each socket that is still open. Unlike sock_diag, this also
// works for sockets in a container's network namespace.
func each(sockets map[uint32]holder, f func(fd int)) {
	eachInode(sockets, func(_ uint32, fd int) { f(fd) })
}

// eachInode is like each, and also passes the socket's key.
func eachInode(sockets map[uint32]holder, f func(inode uint32, fd int)) {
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
	uploaded  uint64 // as in Connections
	uploads   bool   // an outbound connection has unsent bytes
	awaited   string // see Connections.AwaitedServer
}

// inspect finds the client connections among the sockets of a program that listens on port, and
// possibly on other ports. The program's connections to itself do not count as clients.
func inspect(sockets map[uint32]holder, port uint16, processes []int) activity {
	type ends struct{ local, remote netip.AddrPort }
	found := activity{ports: []uint16{port}, listeners: map[uint32]holder{}}
	connections := map[ends]*unix.TCPInfo{}
	eachInode(sockets, func(inode uint32, fd int) {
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
			connections[ends{local, remote}] = info
		case isListener(fd):
			found.listeners[inode] = sockets[inode]
			found.ports = append(found.ports, local.Port())
		}
	})
	for c, info := range connections {
		switch {
		case connections[ends{c.remote, c.local}] != nil:
		case slices.Contains(found.ports, c.local.Port()):
			a := accepted{client: c.remote}
			a.setTimes(info)
			found.clients = append(found.clients, a)
		default:
			found.uploaded += info.Bytes_sent
			found.uploads = found.uploads || info.Notsent_bytes > 0
			if awaitsResponse(info, c.remote.Port()) {
				found.awaited = max(found.awaited, c.remote.String()) // the same one each time
			}
		}
	}
	return found
}

// awaitsResponse reports whether a request on an outbound connection seems to have no response yet, and the server can still send one.
func awaitsResponse(info *unix.TCPInfo, port uint16) bool {
	isOpen := info.State == unix.BPF_TCP_ESTABLISHED || info.State == unix.BPF_TCP_FIN_WAIT2
	sentLast := info.Last_data_sent < info.Last_data_recv || info.Bytes_received == 0
	return isOpen && info.Bytes_sent > 0 && (sentLast || (port == httpsPort && hasOnlyGreeted(info)))
}

const (
	httpsPort = 443
	// maxGreeting is the most that a TLS server sends before its first response, including the certificates.
	maxGreeting = 16 << 10
	// greetingDelay is how long the server may take for its session tickets, besides the round trip.
	greetingDelay = 100 * time.Millisecond
)

// hasOnlyGreeted reports whether the server may have sent no more than its handshake. TLS 1.3 sends session tickets, and HTTP/2
// its settings, one round trip after the first request. A quick and small response looks the same, which only delays a stop
// until the connection closes. On other ports that would be true of every pooled connection to a database.
func hasOnlyGreeted(info *unix.TCPInfo) bool {
	delay := time.Duration(int64(info.Last_data_sent)-int64(info.Last_data_recv)) * time.Millisecond
	roundTrip := time.Duration(info.Rtt) * time.Microsecond
	return info.Bytes_received <= maxGreeting && delay <= 2*roundTrip+greetingDelay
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
	each(theirs, func(fd int) {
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
	control(socket, func(fd int) { unix.Fstat(fd, &stat) })
	theirs := socketsOf(processes)
	return theirs == nil || theirs[uint32(stat.Ino)] != holder{}
}
