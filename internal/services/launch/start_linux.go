//go:build amd64 || arm64

package launch

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Process is a started program, including all its descendants.
type Process struct {
	PID     int // PID of the first process
	process *os.Process
	exit    func() Exit
	calls   *calls // nil if the program has no Listener
}

// Start starts a program in its own session, so that Ctrl-C in a terminal reaches only this
// process.
func Start(p Program) (*Process, error) {
	path, err := p.find()
	if err != nil {
		return nil, err
	}
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer null.Close()
	output := p.Output
	if output == nil {
		output = null
	}
	attr := &os.ProcAttr{Dir: p.Dir, Env: p.Environment, Files: []*os.File{null, output, output},
		Sys: &syscall.SysProcAttr{Setsid: true, Credential: p.Credential}}
	if p.Environment == nil {
		attr.Env = []string{} // nil would inherit our environment
	}
	if p.Group != nil {
		attr.Sys.UseCgroupFD = true
		attr.Sys.CgroupFD = int(p.Group.Fd())
		defer runtime.KeepAlive(p.Group)
	}

	begin := func() (*os.Process, error) {
		process, err := os.StartProcess(path, p.Command, attr)
		// Starting in a cgroup fails before Linux 5.7, or if a filter forbids clone3. The caller
		// then has to move the process into the cgroup.
		if err != nil && attr.Sys.UseCgroupFD {
			attr.Sys.UseCgroupFD = false
			process, err = os.StartProcess(path, p.Command, attr)
		}
		if err != nil {
			return nil, p.explain(path, err)
		}
		return process, nil
	}
	if p.Listener == nil {
		process, err := begin()
		if err != nil {
			return nil, err
		}
		return newProcess(process, nil), nil
	}

	var process *os.Process
	var notifications int
	onOwnThread(func() {
		if notifications, err = installFilter(p.filtered()); err != nil {
			return
		}
		if err = checkSetuid(path); err == nil {
			process, err = begin()
		}
		if err != nil {
			unix.Close(notifications)
		}
	})
	if err != nil {
		return nil, err
	}
	return newProcess(process, serve(notifications, nil, p)), nil
}

// Resume restores a Process that was saved before an execve.
func Resume(saved Saved, p Program) (*Process, error) {
	process, err := os.FindProcess(saved.PID)
	if err != nil {
		return nil, err
	}
	if p.Listener == nil {
		return newProcess(process, nil), nil
	}
	if saved.Notifications >= 0 {
		unix.CloseOnExec(saved.Notifications)
	}
	return newProcess(process, serve(saved.Notifications, saved.Given, p)), nil
}

// Adopt handles the intercepted calls of a program in a container, given the seccomp notification
// descriptor from its runtime (see Receive). Only the callbacks and port settings of p are used;
// the runtime determines the rest. Adopt takes ownership of notifications.
func Adopt(pid int, notifications *os.File, p Program) (*Process, error) {
	defer notifications.Close()
	if kind, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", notifications.Fd())); err != nil || kind != "anon_inode:seccomp notify" {
		return nil, fmt.Errorf("the container runtime sent %s instead of a seccomp notification descriptor", kind)
	}
	process, err := os.FindProcess(pid)
	if err != nil {
		return nil, err
	}
	fd, err := unix.FcntlInt(notifications.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return newProcess(process, serve(fd, nil, p)), nil
}

func newProcess(process *os.Process, calls *calls) *Process {
	p := &Process{PID: process.Pid, process: process, calls: calls}
	p.exit = sync.OnceValue(p.wait)
	return p
}

// Wait waits for the first process to exit. Other processes of the program may still be running.
func (p *Process) Wait() Exit { return p.exit() }

func (p *Process) wait() Exit {
	state, err := p.process.Wait()
	if err != nil { // a container's process is not our child; its runtime gets the status
		if p.calls != nil {
			<-p.calls.ended
		}
		p.process.Release()
		return Exit{Status: -1}
	}
	if status := state.Sys().(syscall.WaitStatus); status.Signaled() {
		return Exit{Status: -1, Signal: status.Signal()}
	}
	return Exit{Status: state.ExitCode()}
}

// Ended returns a channel that is closed when all processes of the program have exited, including
// descendants in other sessions and process groups. It returns nil for a program without a
// Listener. Before Linux 6.11, unreaped processes also keep the channel open.
func (p *Process) Ended() <-chan struct{} {
	if p.calls == nil {
		return nil
	}
	return p.calls.ended
}

// Saved stops handling the program's calls and returns the state that Resume needs after an execve.
// Do not start any process before the execve, because it would inherit the descriptors. If execve
// fails, call Continue.
func (p *Process) Saved() Saved {
	saved := Saved{PID: p.PID, Notifications: -1}
	if p.calls != nil {
		saved.Notifications, saved.Given = p.calls.save()
	}
	return saved
}

// Continue undoes Saved.
func (p *Process) Continue() {
	if p.calls != nil {
		p.calls.resume()
	}
}

// onOwnThread runs f on an OS thread that exits afterwards, so that a seccomp filter installed by f
// affects no other code.
func onOwnThread(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		// The thread is never unlocked, so it exits with the goroutine, and the runtime clones no
		// threads from it.
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			onOwnThread(f) // the main thread never exits; holding it forces f onto another
			runtime.UnlockOSThread()
			return
		}
		f()
	}()
	<-done
}

const (
	notifyAdd     = 0x40182103 // SECCOMP_IOCTL_NOTIF_ADDFD
	notifyIDValid = 0x40082102 // SECCOMP_IOCTL_NOTIF_ID_VALID
)

var arch = map[string]uint32{"amd64": unix.AUDIT_ARCH_X86_64, "arm64": unix.AUDIT_ARCH_AARCH64}[runtime.GOARCH]

// installFilter installs a seccomp filter that intercepts the named calls on this thread and in all
// processes started from it. It returns the notification descriptor.
func installFilter(names []string) (int, error) {
	const load, equal, end = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	numbers := map[string]uint32{"bind": unix.SYS_BIND, "listen": unix.SYS_LISTEN, "getsockname": unix.SYS_GETSOCKNAME,
		"accept": unix.SYS_ACCEPT, "accept4": unix.SYS_ACCEPT4, "shutdown": unix.SYS_SHUTDOWN}
	program := []unix.SockFilter{
		{Code: load, K: 4}, // seccomp_data.arch
		{Code: equal, K: arch, Jf: uint8(len(names) + 1)},
		{Code: load, K: 0}, // seccomp_data.nr
	}
	for i, name := range names {
		program = append(program, unix.SockFilter{Code: equal, K: numbers[name], Jt: uint8(len(names) - i)})
	}
	program = append(program, unix.SockFilter{Code: end, K: unix.SECCOMP_RET_ALLOW}, unix.SockFilter{Code: end, K: unix.SECCOMP_RET_USER_NOTIF})
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	install := func(flags uintptr) (int, syscall.Errno) {
		// Without SPEC_ALLOW, kernels before 5.16 enable speculation mitigations for a filtered
		// program, which slow it down.
		flags |= unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
		fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&filter)))
		return int(fd), errno
	}

	// Go programs signal their own threads constantly. This flag keeps those signals from
	// restarting an intercepted call.
	flags := uintptr(unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV)
	fd, errno := install(flags)
	if errno == unix.EINVAL { // before Linux 5.19
		flags = 0
		fd, errno = install(flags)
	}
	if errno == unix.EACCES { // without CAP_SYS_ADMIN, a filter requires no_new_privs, which disables setuid
		if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
			return -1, err
		}
		fd, errno = install(flags)
	}
	if errno != 0 {
		return -1, noHandover("seccomp", errno)
	}
	if err := tryCalls(fd); err != nil {
		unix.Close(fd)
		return -1, err
	}
	return fd, nil
}

// tryCalls tests on this process the operations that will be applied to the program, since an outer
// seccomp filter or an old kernel may prevent them.
func tryCalls(notifications int) error {
	add := addFile{Source: uint32(notifications)}
	if err := ioctl(notifications, notifyAdd, unsafe.Pointer(&add)); err != unix.ENOENT { // ENOENT is expected, since no call has ID 0
		return noHandover("ioctl", unix.ENOSYS)
	}
	own, err := openFile(os.Getpid(), notifications)
	if err != nil {
		return noHandover("pidfd_getfd", err)
	}
	unix.Close(own)
	if err := readMemory(os.Getpid(), uint64(uintptr(unsafe.Pointer(&arch))), make([]byte, 4)); err != nil {
		return noHandover("process_vm_readv", err)
	}
	return nil
}

// checkSetuid returns an error if path is setuid or setgid and would not gain its privileges,
// because installFilter set no_new_privs on this thread.
func checkSetuid(path string) error {
	info, err := os.Stat(path)
	if err != nil || info.Mode()&(os.ModeSetuid|os.ModeSetgid) == 0 {
		return nil
	}
	if given, err := unix.PrctlRetInt(unix.PR_GET_NO_NEW_PRIVS, 0, 0, 0, 0); err != nil || given == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s is setuid or setgid, so Roost must run as root", ErrNoHandover, path)
}

func noHandover(call string, err error) error {
	switch {
	case errors.Is(err, unix.EBUSY):
		return fmt.Errorf("%w: another process already receives this process's seccomp notifications, such as a container runtime with a listenerPath",
			ErrNoHandover)
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES), errors.Is(err, unix.ENOSYS) && call != "seccomp" && call != "ioctl":
		return fmt.Errorf("%w: a seccomp filter forbids %s here; allow it with --cap-add SYS_PTRACE (Docker, Podman), or "+
			`"SystemCallFilter=@system-service seccomp pidfd_getfd" (systemd)`, ErrNoHandover, call)
	case errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EINVAL):
		return fmt.Errorf("%w: this kernel cannot intercept bind calls; Linux 5.9 or later is required", ErrNoHandover)
	}
	return fmt.Errorf("%w: %s: %w", ErrNoHandover, call, err)
}
