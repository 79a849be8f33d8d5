package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// withoutRing returns a command line that runs a program with io_uring refused.
func withoutRing(self, path string, args []string) (string, []string) {
	argv, _ := json.Marshal(append([]string{path}, args...)) // strings always encode
	return self, []string{childNoRing, string(argv)}
}

// runWithoutRing replaces this process with a program for which io_uring is refused. arg is the
// program's command line as JSON.
func runWithoutRing(arg string) error {
	var argv []string
	if err := json.Unmarshal([]byte(arg), &argv); err != nil || len(argv) == 0 {
		return fmt.Errorf("invalid command line %q", arg)
	}
	path, err := exec.LookPath(argv[0])
	if err != nil {
		return err
	}
	runtime.LockOSThread() // the filter applies to the calling thread, which must also call exec
	if err := refuseRing(); err != nil {
		return err
	}
	return fmt.Errorf("execute %s: %w", path, syscall.Exec(path, argv, os.Environ()))
}

// refuseRing installs a seccomp filter that fails the three system calls of io_uring with EPERM, as
// the default profiles of Docker and containerd do. Their numbers are consecutive.
func refuseRing() error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0}, // seccomp_data.nr
		{Code: unix.BPF_JMP | unix.BPF_JGE | unix.BPF_K, K: unix.SYS_IO_URING_SETUP, Jf: 2},
		{Code: unix.BPF_JMP | unix.BPF_JGT | unix.BPF_K, K: unix.SYS_IO_URING_REGISTER, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, e := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); e != 0 {
		return fmt.Errorf("install the seccomp filter: %w", e)
	}
	// Without the filter, these arguments would fail with another error.
	if _, _, e := unix.Syscall(unix.SYS_IO_URING_SETUP, 0, 0, 0); e != unix.EPERM {
		return fmt.Errorf("io_uring_setup under the seccomp filter: got %q, want EPERM", e.Error())
	}
	return nil
}
