package sockets

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// From linux/sock_diag.h and linux/inet_diag.h.
const (
	sockDiagByFamily = 20
	inetDiagInfo     = 2
	requestSize      = 56
	answerSize       = 72
	newSynRecv       = 12 // TCP_NEW_SYN_RECV
	wantedStates     = 1<<unix.BPF_TCP_ESTABLISHED | 1<<unix.BPF_TCP_SYN_RECV | 1<<unix.BPF_TCP_FIN_WAIT1 | 1<<unix.BPF_TCP_FIN_WAIT2 |
		1<<unix.BPF_TCP_CLOSE_WAIT | 1<<unix.BPF_TCP_LAST_ACK | 1<<unix.BPF_TCP_CLOSING | 1<<newSynRecv
)

// Look tells of one port. Of what was accepted it counts what these processes have, as others may have had the port before them; without
// processes it counts all. One that is just being accepted may be missing, but not if they are frozen. Where the kernel has no sock_diag, /proc/net/tcp tells less.
func Look(port uint16, processes ...int) (Connections, error) {
	c, all, err := diagnose(port)
	if err != nil {
		var e error
		if c, all, e = read("/proc/net", port); e != nil {
			return c, fmt.Errorf("look at the connections of port %d: %w", port, errors.Join(err, e))
		}
	}
	// Their sockets come after the connections: what they accept meanwhile was still waiting when it was counted.
	var theirs map[uint32]bool
	if len(processes) > 0 && len(all) > 0 {
		theirs = socketsOf(processes)
	}
	silence := time.Duration(math.MaxInt64)
	c.Accepted = 0
	for _, a := range all {
		if theirs != nil && !theirs[a.inode] {
			continue
		}
		c.Accepted++
		silence = min(silence, a.silence)
		if a.unanswered {
			c.Unanswered++
		}
	}
	if c.Accepted == 0 && c.Waiting < mostConnections && err == nil {
		if silence, err = lastEnd(port); err != nil {
			return c, err
		}
	}
	if silence < math.MaxInt64 {
		c.LastByte = time.Now().Add(-silence)
	}
	return c, nil
}

// accepted is a connection that a program has.
type accepted struct {
	inode      uint32
	silence    time.Duration
	unanswered bool
}

// socketsOf returns the inodes of all sockets of some processes; nil if that can't be known.
func socketsOf(processes []int) map[uint32]bool {
	inodes := map[uint32]bool{}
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
				inodes[uint32(inode)] = true
			}
		}
	}
	return inodes
}

// add counts a connection. One without an inode has no program: it was not accepted yet, or is closed and only its last bytes go out.
func (c *Connections) add(state uint8, inode uint32) (accepted bool) {
	switch {
	case state == newSynRecv || state == unix.BPF_TCP_SYN_RECV:
		c.Handshakes++
	case inode != 0:
		c.Accepted++
		return true
	case state == unix.BPF_TCP_ESTABLISHED || state == unix.BPF_TCP_CLOSE_WAIT:
		c.Waiting++
	}
	return false
}

func openDiag() (int, error) {
	return unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
}

func diagnose(port uint16) (c Connections, all []accepted, err error) {
	fd, err := openDiag()
	if err != nil {
		return c, nil, err
	}
	defer unix.Close(fd) // also in the midst of an answer
	buffer := make([]byte, 32<<10)
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		if err := dump(fd, family, port, wantedStates, buffer, func(answer []byte) bool {
			state, inode := answer[1], binary.NativeEndian.Uint32(answer[68:])
			if !c.add(state, inode) {
				return c.Waiting < mostConnections
			}
			a := accepted{inode: inode, silence: math.MaxInt64}
			if info := tcpInfo(answer[answerSize:]); info != nil {
				a.silence = time.Duration(min(info.Last_data_recv, info.Last_data_sent)) * time.Millisecond
				a.unanswered = info.Last_data_recv < info.Last_data_sent || info.Bytes_received > 0 && info.Bytes_sent == 0
			}
			all = append(all, a)
			return len(all) < mostConnections
		}); err != nil {
			return c, nil, err
		}
		if len(all)+c.Waiting >= mostConnections {
			break
		}
	}
	return c, all, nil
}

// lastEnd returns how long ago the program closed a connection before its client did. The kernel remembers that for a minute.
func lastEnd(port uint16) (time.Duration, error) {
	const remembered, enough = time.Minute, 1000
	ago, n := time.Duration(math.MaxInt64), 0
	fd, err := openDiag()
	if err != nil {
		return ago, err
	}
	defer unix.Close(fd)
	buffer := make([]byte, 32<<10)
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		if err := dump(fd, family, port, 1<<unix.BPF_TCP_TIME_WAIT, buffer, func(answer []byte) bool {
			left := time.Duration(binary.NativeEndian.Uint32(answer[52:])) * time.Millisecond
			ago = min(ago, max(remembered-left, 0))
			n++
			return n < enough
		}); err != nil || n >= enough {
			return ago, err
		}
	}
	return ago, nil
}

// dump asks for all connections of a local port in some states, until take has enough. Then nothing more can be asked.
func dump(fd int, family byte, port uint16, states uint32, buffer []byte, take func(answer []byte) bool) error {
	q := make([]byte, unix.NLMSG_HDRLEN+requestSize)
	binary.NativeEndian.PutUint32(q, uint32(len(q)))
	binary.NativeEndian.PutUint16(q[4:], sockDiagByFamily)
	binary.NativeEndian.PutUint16(q[6:], unix.NLM_F_REQUEST|unix.NLM_F_DUMP)
	r := q[unix.NLMSG_HDRLEN:]
	r[0], r[1], r[2] = family, unix.IPPROTO_TCP, 1<<(inetDiagInfo-1)
	binary.NativeEndian.PutUint32(r[4:], states)
	binary.BigEndian.PutUint16(r[8:], port)
	if err := unix.Sendto(fd, q, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return err
	}
	for {
		n, _, err := unix.Recvfrom(fd, buffer, 0)
		if err == unix.EINTR {
			continue
		} else if err != nil {
			return err
		}
		for b := buffer[:n]; len(b) >= unix.NLMSG_HDRLEN; {
			size := int(binary.NativeEndian.Uint32(b))
			if size < unix.NLMSG_HDRLEN || size > len(b) {
				return errors.New("sock_diag: bad length")
			}
			body := b[unix.NLMSG_HDRLEN:size]
			switch kind := binary.NativeEndian.Uint16(b[4:]); {
			case kind == unix.NLMSG_DONE:
				return nil
			case kind == unix.NLMSG_ERROR && len(body) >= 4:
				return unix.Errno(-int32(binary.NativeEndian.Uint32(body)))
			case kind == sockDiagByFamily && len(body) >= answerSize:
				if !take(body) {
					return nil
				}
			}
			b = b[min((size+3)&^3, len(b)):]
		}
	}
}

// tcpInfo finds TCP_INFO in an answer's attributes. An older kernel has less of it.
func tcpInfo(b []byte) *unix.TCPInfo {
	for len(b) >= 4 {
		size, kind := int(binary.NativeEndian.Uint16(b)), binary.NativeEndian.Uint16(b[2:])
		if size < 4 || size > len(b) {
			return nil
		}
		if kind == inetDiagInfo {
			info := new(unix.TCPInfo)
			if size-4 < int(unsafe.Offsetof(info.Bytes_retrans)) { // before Linux 4.19
				return nil
			}
			copy(unsafe.Slice((*byte)(unsafe.Pointer(info)), unsafe.Sizeof(*info)), b[4:size])
			return info
		}
		b = b[min((size+3)&^3, len(b)):]
	}
	return nil
}

// read is for kernels without sock_diag. dir is /proc/net.
func read(dir string, port uint16) (c Connections, all []accepted, err error) {
	for _, name := range []string{"/tcp", "/tcp6"} {
		f, err := os.Open(dir + name)
		if errors.Is(err, fs.ErrNotExist) && name == "/tcp6" { // IPv6 is off
			break
		} else if err != nil {
			return c, nil, err
		}
		local := fmt.Sprintf(":%04X", port)
		for s := bufio.NewScanner(f); s.Scan() && len(all)+c.Waiting < mostConnections; {
			w := strings.Fields(s.Text()) // number, local, remote, state, queues, timer, retransmits, user, timeout, inode
			if len(w) < 10 || !strings.HasSuffix(w[1], local) {
				continue
			}
			state, _ := strconv.ParseUint(w[3], 16, 8)
			inode, _ := strconv.ParseUint(w[9], 10, 32)
			if 1<<state&wantedStates != 0 && c.add(uint8(state), uint32(inode)) {
				all = append(all, accepted{inode: uint32(inode), silence: math.MaxInt64})
			}
		}
		f.Close()
	}
	return c, all, nil
}

// Queued returns how many connections wait in a listener's queue.
func Queued(listener syscall.Conn) (n int, err error) {
	e := control(listener, func(fd int) {
		var info *unix.TCPInfo
		if info, err = unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			n = int(info.Unacked) // of a listener
		}
	})
	return n, errors.Join(e, err)
}

// control lends the descriptor. File.Fd would change O_NONBLOCK, which the program shares.
func control(f syscall.Conn, use func(fd int)) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(func(fd uintptr) { use(int(fd)) })
}
