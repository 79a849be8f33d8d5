package main

import (
	"fmt"
	"os"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// kernelMemory returns the bytes in the sockets and pipes of some processes, which must be descendants of this one.
func kernelMemory(pids []int) (sum int64, err error) {
	byInode := map[uint64]int64{}
	for _, pid := range pids {
		if err := measureFiles(pid, byInode); err != nil {
			return 0, fmt.Errorf("measure the sockets of process %d: %w", pid, err)
		}
	}
	for _, n := range byInode {
		sum += n
	}
	return sum, nil
}

func measureFiles(pid int, byInode map[uint64]int64) error {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return err
	}
	defer unix.Close(process)
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	for _, e := range entries {
		number, _ := strconv.Atoi(e.Name())
		fd, err := unix.PidfdGetfd(process, number, 0)
		if err == unix.EBADF { // closed meanwhile
			continue
		} else if err != nil {
			return err
		}
		var stat unix.Stat_t
		unix.Fstat(fd, &stat)
		switch stat.Mode & unix.S_IFMT {
		case unix.S_IFSOCK:
			byInode[stat.Ino] = socketMemory(fd)
		case unix.S_IFIFO:
			unread, _ := unix.IoctlGetInt(fd, unix.TIOCINQ)
			byInode[stat.Ino] = int64(unread)
		}
		unix.Close(fd)
	}
	return err
}

// socketMemory returns the bytes with which a socket's buffers count against its cgroup.
func socketMemory(fd int) int64 {
	var m [unix.SK_MEMINFO_VARS]uint32
	size := uint32(unsafe.Sizeof(m))
	unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_MEMINFO, uintptr(unsafe.Pointer(&m)), uintptr(unsafe.Pointer(&size)), 0)
	return int64(m[unix.SK_MEMINFO_RMEM_ALLOC] + m[unix.SK_MEMINFO_WMEM_QUEUED] + m[unix.SK_MEMINFO_FWD_ALLOC])
}
