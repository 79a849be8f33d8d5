//go:build amd64 || arm64

package launch

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// run runs a program to completion and returns its output.
func run(t *testing.T, p Program) string {
	t.Helper()
	output, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	p.Output = output
	process, err := Start(p)
	if err != nil {
		t.Fatal(err)
	}
	exit := process.Wait()
	<-process.Ended()
	text, err := os.ReadFile(output.Name())
	if err != nil || exit != (Exit{}) {
		t.Fatalf("%q %v, want status 0; output (read error: %v):\n%s", p.Command, exit, err, text)
	}
	return string(text)
}

func only(listener *os.File) func(Family) (syscall.Conn, error) {
	return func(Family) (syscall.Conn, error) { return listener, nil }
}

func TestListenerInheritsProgramsSocketOptions(t *testing.T) {
	listener := newListener(t, IPv4)
	fresh := newListener(t, IPv4)
	got := run(t, Program{Command: helper("options"), Port: port, Listener: only(listener)})
	if want := "nonblocking true closes true\n60000 <nil>\n1 <nil>\n3 <nil>\n16 <nil>\n"; got != want {
		t.Errorf("the program's socket flags and options:\n%swant:\n%s", got, want)
	}

	// The next program sets no options, so they must return to their defaults.
	run(t, Program{Command: helper("probe"), Port: port, Listener: only(listener)})
	for _, o := range options {
		if got, want := o.get(int(listener.Fd())), o.get(int(fresh.Fd())); !bytes.Equal(got, want) {
			t.Errorf("socket option %v for the next program = %v, want the default %v", o, got, want)
		}
	}
}

// CLONE_INTO_CGROUP is unavailable on Linux 5.4, and in containers whose seccomp filter forbids clone3.
func TestStartFallsBackWithoutCloneIntoCgroup(t *testing.T) {
	dir, err := os.Open(t.TempDir()) // not a cgroup
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	run(t, Program{Command: helper("probe"), Port: port, Group: dir, Listener: only(newListener(t, IPv4))})
	process, err := Start(Program{Command: []string{"/bin/true"}, Group: dir})
	if err != nil {
		t.Fatal(err)
	}
	process.Wait()
}

func TestOtherSocketsAreUnaffected(t *testing.T) {
	listener := newListener(t, IPv4)
	_, used, _ := net.SplitHostPort(address(t, newListener(t, IPv4)))
	_, own, _ := net.SplitHostPort(address(t, listener))
	number, _ := strconv.Atoi(own)
	var binds []Bind
	got := run(t, Program{Command: helper("others", own, used), Dir: t.TempDir(), Port: uint16(number),
		Listener: func(Family) (syscall.Conn, error) { return nil, errors.New("unexpected request for a listener") },
		Bound:    func(b Bind) { binds = append(binds, b) }})
	if want := "UDP true\nunix true\nin use true\nlisten <nil>\n"; got != want {
		t.Errorf("results of the program's bind calls:\n%swant:\n%s", got, want)
	}
	if len(binds) != 3 || fmt.Sprint(binds[0].Port) != used || binds[1].Port != 0 || binds[2].Port == 0 || !binds[2].Listens || binds[2].Given {
		t.Errorf("binds = %+v, want a bind to port %s, a bind to port 0, and a listen on the program's own socket", binds, used)
	}
}

func TestListenerSurvivesRebindAndShutdown(t *testing.T) {
	first := newListener(t, IPv4)
	where := address(t, first)
	first.Close()
	listener := listen(t, "tcp4", where) // only an explicitly bound port survives the program's shutdown call
	var binds []Bind
	p := Program{Command: helper("probe"), Port: port, Listener: only(listener), Bound: func(b Bind) { binds = append(binds, b) }}
	run(t, p)
	want := []Bind{{Port: port, Family: IPv4, Given: true}, {Port: port, Family: IPv4, Given: true}, {Port: port, Family: IPv4, Given: true, Listens: true}}
	if fmt.Sprint(binds) != fmt.Sprint(want) {
		t.Errorf("binds = %v, want %v", binds, want)
	}

	ready := make(chan bool, 1)
	p.Command = helper("serve")
	p.Bound = func(b Bind) {
		if b.Listens {
			ready <- true
		}
	}
	process := start(t, p)
	<-ready
	checkResponse(t, sendRequest(t, where))
	end(process)
	checkNoLeakedDescriptors(t)
}

func TestWithoutAListenerAProgramBindsItsOwnSocket(t *testing.T) {
	refused := errors.New("refused")
	_, used, _ := net.SplitHostPort(address(t, newListener(t, IPv4)))
	number, _ := strconv.Atoi(used)
	_, free, _ := net.SplitHostPort(address(t, newListener(t, IPv4)))
	var binds []Bind
	got := run(t, Program{Command: helper("others", free, used), Dir: t.TempDir(), Port: uint16(number),
		Listener: func(Family) (syscall.Conn, error) { return nil, refused },
		Bound:    func(b Bind) { binds = append(binds, b) }})
	if !strings.Contains(got, "in use true") || len(binds) == 0 || binds[0].Given || binds[0].Problem != refused {
		t.Errorf("binds = %+v, want the first not given, with problem %q; output = %q, want \"in use true\" in it", binds, refused, got)
	}
}

// A bind call made between Saved and the end of execve is handled by the new process.
func TestResumeAfterExecHandlesPendingBind(t *testing.T) {
	cmd := exec.Command("/proc/self/exe", "helper", "supervise")
	cmd.ExtraFiles = []*os.File{newListener(t, IPv4)}
	output, err := cmd.CombinedOutput()
	want := "3000 IPv4 true false <nil>\n3000 IPv4 true false <nil>\n3000 IPv4 true true <nil>\nexited with status 0\n"
	if err != nil || string(output) != want {
		t.Errorf("helper supervise: error %v, output:\n%swant success and:\n%s", err, output, want)
	}
}

func TestContinueAfterSaved(t *testing.T) {
	bound := make(chan Bind, 1)
	p := start(t, Program{Command: helper("late"), Port: port, Listener: only(newListener(t, IPv4)), Bound: func(b Bind) { bound <- b }})
	<-bound
	p.Saved()
	if err := syscall.Kill(p.PID, syscall.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	p.Continue()
	<-bound
	<-bound
	if exit := p.Wait(); exit != (Exit{}) {
		t.Errorf("after Continue the program %v, want status 0", exit)
	}
}

func TestWaitDescribesExit(t *testing.T) {
	for command, want := range map[string]string{"exit 3": "exited with status 3", "kill -9 $$": "was terminated by signal 9 (killed)"} {
		p := start(t, Program{Command: []string{"/bin/sh", "-c", command}, Listener: only(nil)})
		if got := p.Wait().String(); got != want {
			t.Errorf("Wait() for %q = %q, want %q", command, got, want)
		}
	}
}

func TestStartErrorsSuggestAFix(t *testing.T) {
	dir := publicDir(t)
	write(t, filepath.Join(dir, "plain"), "hello")
	write(t, filepath.Join(dir, "text"), "hello")
	write(t, filepath.Join(dir, "script"), "#!/no/such/shell\n")
	if err := errors.Join(os.Chmod(filepath.Join(dir, "text"), 0o755), os.Chmod(filepath.Join(dir, "script"), 0o755),
		os.Mkdir(filepath.Join(dir, "closed"), 0o700), os.Symlink("/bin/true", filepath.Join(dir, "closed", "true"))); err != nil {
		t.Fatal(err)
	}
	other := &syscall.Credential{Uid: 65534, Gid: 65534}
	me := Program{}.user()
	for _, test := range []struct {
		p    Program
		kind error
		want string
	}{
		{Program{}, ErrNotFound, "command not found: the command is empty"},
		{Program{Command: []string{"nodee"}, Environment: []string{"PATH=/usr/bin:/bin"}}, ErrNotFound,
			"command not found: nodee is not in PATH=/usr/bin:/bin"},
		{Program{Command: []string{"./server"}, Dir: dir}, ErrNotFound, "command not found: DIR/server"},
		{Program{Command: []string{"/no/server"}, Dir: dir}, ErrNotFound, "command not found: /no/server"},
		{Program{Command: []string{"./script"}, Dir: dir}, ErrNotFound, "command not found: DIR/script exists, but its interpreter does not"},
		{Program{Command: []string{"true"}, Dir: dir + "/shop"}, ErrNoDirectory, "working directory not found: DIR/shop"},
		{Program{Command: []string{"./plain"}, Dir: dir}, ErrNotAllowed, "not allowed: " + me + " may not execute DIR/plain; allow it with chmod +x"},
		{Program{Command: []string{"./text"}, Dir: dir}, ErrNotAllowed,
			"not allowed: DIR/text is neither a program for this machine nor a script that begins with a line like #!/bin/sh"},
		{Program{Command: []string{"/bin/true"}, Dir: dir + "/closed", Credential: other}, ErrNotAllowed,
			"not allowed: user nobody may not enter DIR/closed"},
		{Program{Command: []string{dir + "/closed/true"}, Credential: other}, ErrNotAllowed,
			"not allowed: user nobody may not enter DIR/closed, which leads to DIR/closed/true"},
	} {
		if test.p.Credential != nil && os.Geteuid() != 0 {
			test.kind = ErrNotAllowed
			test.want = "not allowed: only root can start a program as user nobody"
		}
		test.p.Listener = only(nil)
		_, err := Start(test.p)
		if got := strings.ReplaceAll(fmt.Sprint(err), dir, "DIR"); !errors.Is(err, test.kind) || got != test.want {
			t.Errorf("Start(%q) error:\ngot  %s\nwant %s (wrapping %q)", test.p.Command, got, test.want, test.kind)
		}
	}
	checkNoLeakedDescriptors(t)
}

func TestErrorsWhenHandoverIsImpossible(t *testing.T) {
	const (
		forbidden = "cannot hand over a listener: a seccomp filter forbids %s here; allow it with --cap-add SYS_PTRACE (Docker, Podman), " +
			"or \"SystemCallFilter=@system-service seccomp pidfd_getfd\" (systemd)\n"
		old = "cannot hand over a listener: this kernel cannot intercept bind calls; Linux 5.9 or later is required\n"
	)
	for _, test := range []struct {
		call  int
		errno syscall.Errno
		want  string
	}{
		{unix.SYS_SECCOMP, unix.EPERM, fmt.Sprintf(forbidden, "seccomp")},
		{unix.SYS_PIDFD_GETFD, unix.EPERM, fmt.Sprintf(forbidden, "pidfd_getfd")},
		{unix.SYS_PROCESS_VM_READV, unix.ENOSYS, fmt.Sprintf(forbidden, "process_vm_readv")},
		{unix.SYS_SECCOMP, unix.ENOSYS, old},
		{unix.SYS_SECCOMP, unix.EINVAL, old}, // before Linux 5.0
		{unix.SYS_IOCTL, unix.EINVAL, old},   // before Linux 5.9
	} {
		output, _ := exec.Command("/proc/self/exe", helper("forbidden", fmt.Sprint(test.call), fmt.Sprint(int(test.errno)))[1:]...).CombinedOutput()
		if string(output) != test.want {
			t.Errorf("Start error when system call %d fails with %q:\ngot  %swant %s", test.call, test.errno, output, test.want)
		}
	}

	output, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	start(t, Program{Command: helper("forbidden", "0", "0"), Output: output, Listener: only(nil)}).Wait()
	text, _ := os.ReadFile(output.Name())
	if want := "cannot hand over a listener: another process already receives this process's seccomp notifications, such as a container runtime with a listenerPath\n"; string(text) != want {
		t.Errorf("Start error inside a program that is already supervised:\ngot  %swant %s", text, want)
	}
}

// Root in a Docker container lacks CAP_SYS_PTRACE, which it needs for a service of another user.
func TestWithoutPtracePermission(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can start programs of other users")
	}
	output, err := exec.Command("/proc/self/exe", "helper", "no-ptrace").CombinedOutput()
	want := "no permission to inspect the program's bind calls: run Roost as the same user, or give it CAP_SYS_PTRACE\n"
	if err != nil || string(output) != want {
		t.Errorf("helper without CAP_SYS_PTRACE: error %v, want nil; output:\ngot  %swant %s", err, output, want)
	}
}

// Only root can start setuid programs.
func TestSetuidProgramNeedsRoot(t *testing.T) {
	program := filepath.Join(t.TempDir(), "sudo")
	write(t, program, "#!/bin/sh\n")
	if err := os.Chmod(program, 0o755|os.ModeSetuid); err != nil {
		t.Fatal(err)
	}
	p, err := Start(Program{Command: []string{program}, Listener: only(nil)})
	want := "NoNewPrivs:\t1\n"
	if os.Geteuid() == 0 {
		want = "NoNewPrivs:\t0\n"
		if err != nil {
			t.Fatal(err)
		}
		end(p)
	} else if message := "cannot hand over a listener: " + program + " is setuid or setgid, so Roost must run as root"; fmt.Sprint(err) != message {
		t.Errorf("Start of a setuid program = %v, want the error %q", err, message)
	}
	if got := run(t, Program{Command: []string{"/bin/grep", "NoNewPrivs", "/proc/self/status"}, Listener: only(nil)}); got != want {
		t.Errorf("the program's /proc/self/status has %q, want %q", got, want)
	}
}

func TestAProgramStartsInItsControlGroup(t *testing.T) {
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	dir := ""
	for line := range strings.Lines(string(mounts)) {
		if fields := strings.Fields(line); strings.Contains(line, " - cgroup2 ") {
			dir = filepath.Join(fields[4], fmt.Sprint("roost-launch-", os.Getpid()))
		}
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Skip(err)
	}
	defer os.Remove(dir)
	group, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer group.Close()
	got := run(t, Program{Command: []string{"/bin/cat", "/proc/self/cgroup"}, Group: group, Listener: only(nil)})
	if want := "0::/" + filepath.Base(dir) + "\n"; !strings.Contains(got, want) {
		t.Errorf("the program's /proc/self/cgroup = %q, want it to contain %q", got, want)
	}
}

func TestOnOwnThreadAvoidsMainThread(t *testing.T) {
	for range 100 {
		onOwnThread(func() {
			if unix.Gettid() == unix.Getpid() {
				t.Error("onOwnThread ran the function on the main thread")
			}
		})
	}
}
