//go:build amd64 || arm64

package launch

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file accesses the memory and descriptors of a thread that is suspended in an intercepted
// call.

// boundAddress reads the address argument of a bind call. The result is invalid unless the address
// is IPv4 or IPv6.
func boundAddress(call *notification) (netip.AddrPort, error) {
	name := make([]byte, min(uint32(call.Args[2]), unix.SizeofSockaddrInet6))
	if len(name) < unix.SizeofSockaddrInet4 {
		return netip.AddrPort{}, nil
	}
	if err := readMemory(int(call.Thread), call.Args[1], name); err != nil {
		return netip.AddrPort{}, err
	}
	var ip netip.Addr
	switch family := binary.NativeEndian.Uint16(name); {
	case family == unix.AF_INET:
		ip = netip.AddrFrom4([4]byte(name[4:]))
	case family == unix.AF_INET6 && len(name) >= 24:
		ip = netip.AddrFrom16([16]byte(name[8:]))
	default:
		return netip.AddrPort{}, nil
	}
	return netip.AddrPortFrom(ip, binary.BigEndian.Uint16(name[2:])), nil
}

// writeName writes the result of a getsockname call, substituting port for the real one.
func writeName(call *notification, socket int, port uint16) error {
	name := make([]byte, unix.SizeofSockaddrInet6)
	size := uint32(len(name))
	if _, _, errno := unix.Syscall(unix.SYS_GETSOCKNAME, uintptr(socket), uintptr(unsafe.Pointer(&name[0])),
		uintptr(unsafe.Pointer(&size))); errno != 0 {
		return errno
	}
	binary.BigEndian.PutUint16(name[2:], port)
	return writeAddress(call, name[:size])
}

// writeAddress returns an address through the second and third arguments of a call, as getsockname
// and accept do.
func writeAddress(call *notification, name []byte) error {
	size := uint32(len(name))
	room := make([]byte, 4)
	if err := readMemory(int(call.Thread), call.Args[2], room); err != nil {
		return err
	}
	name = name[:min(size, binary.NativeEndian.Uint32(room))]
	if len(name) > 0 {
		if err := writeMemory(int(call.Thread), call.Args[1], name); err != nil {
			return err
		}
	}
	return writeMemory(int(call.Thread), call.Args[2], binary.NativeEndian.AppendUint32(nil, size))
}

func readMemory(thread int, address uint64, b []byte) error {
	return moveMemory(unix.ProcessVMReadv, thread, address, b)
}

func writeMemory(thread int, address uint64, b []byte) error {
	return moveMemory(unix.ProcessVMWritev, thread, address, b)
}

func moveMemory(move func(int, []unix.Iovec, []unix.RemoteIovec, uint) (int, error), thread int, address uint64, b []byte) error {
	own := unix.Iovec{Base: &b[0]}
	own.SetLen(len(b))
	n, err := move(thread, []unix.Iovec{own}, []unix.RemoteIovec{{Base: uintptr(address), Len: len(b)}}, 0)
	if err == nil && n < len(b) {
		return unix.EFAULT
	}
	return err
}

// openFile duplicates a thread's descriptor fd into this process.
func openFile(thread, fd int) (int, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", thread))
	if err != nil {
		return -1, err
	}
	_, rest, _ := strings.Cut(string(status), "\nTgid:\t")
	number, _, _ := strings.Cut(rest, "\n")
	process, err := strconv.Atoi(number) // pidfd_open accepts threads only since Linux 6.9
	if err != nil {
		return -1, err
	}
	pidfd, err := unix.PidfdOpen(process, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(pidfd)
	return unix.PidfdGetfd(pidfd, fd, 0)
}

func closesOnExec(thread, fd int) bool {
	info, _ := os.ReadFile(fmt.Sprintf("/proc/%d/fdinfo/%d", thread, fd))
	_, rest, _ := strings.Cut(string(info), "\nflags:\t")
	number, _, _ := strings.Cut(rest, "\n")
	flags, _ := strconv.ParseInt(number, 8, 64)
	return flags&unix.O_CLOEXEC != 0
}

// hasOpen reports whether a thread has a descriptor of one of our sockets.
func hasOpen(thread, socket int) bool {
	link, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", socket))
	if err != nil {
		return false
	}
	dir := fmt.Sprintf("/proc/%d/fd/", thread)
	entries, _ := os.ReadDir(dir)
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		theirs, _ := os.Readlink(dir + e.Name())
		return theirs == link
	})
}

// hasOwnNetwork reports whether a thread is in a different network namespace from ours.
func hasOwnNetwork(thread int) bool {
	ours, _ := os.Readlink("/proc/self/ns/net")
	theirs, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", thread))
	return err == nil && theirs != ours
}
