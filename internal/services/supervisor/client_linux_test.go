package supervisor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/porttest"
)

// engine stands in for the balancer. It serves HTTP on the sockets of one address.
type engine struct {
	files     []protocol.Listener
	listeners []net.Listener
	accepts   sync.WaitGroup
	conns     sync.WaitGroup
}

func newEngine(t *testing.T, files []protocol.Listener) *engine {
	t.Helper()
	e := &engine{files: files}
	for _, f := range files {
		l, err := net.FileListener(f.File)
		if err != nil {
			t.Fatal(err)
		}
		e.listeners = append(e.listeners, l)
		e.accepts.Go(func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				e.conns.Go(func() {
					defer c.Close()
					buffer := make([]byte, 4096)
					for text := []byte(nil); !bytes.Contains(text, []byte("\r\n\r\n")); {
						n, err := c.Read(buffer)
						if err != nil {
							t.Errorf("fake engine: read request: %v", err)
							return
						}
						text = append(text, buffer[:n]...)
					}
					io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
				})
			}
		})
	}
	return e
}

func (e *engine) close() {
	for _, l := range e.listeners {
		l.Close()
	}
	e.accepts.Wait()
	protocol.CloseAll(e.files)
	e.conns.Wait()
}

// openShared opens an address n times, as an engine with n loops does.
func openShared(t *testing.T, n int) (files []protocol.Listener, address string) {
	t.Helper()
	address = "127.0.0.1:0"
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
		return err
	}}
	config.SetMultipathTCP(false)
	for range n {
		l, err := config.Listen(t.Context(), "tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		address = l.Addr().String()
		f, err := l.(*net.TCPListener).File()
		if err != nil {
			t.Fatal(err)
		}
		l.Close()
		files = append(files, protocol.Listener{Address: address, File: f})
	}
	return files, address
}

// Reloads move an address back and forth between the engine and a service. No request may fail.
func TestAnAddressMovesBetweenEngineAndService(t *testing.T) {
	t.Parallel()
	for name, instances := range map[string]int{"one instance": 1, "three instances": 3} {
		t.Run(name, func(t *testing.T) { testMoves(t, instances) })
	}
}

func testMoves(t *testing.T, instances int) {
	moves := 50
	if testing.Short() {
		moves = 10
	}
	h := newHost(t)
	files, address := openShared(t, 2)
	shop := core.Service{ID: "shop", Command: goServer(), Port: 3000, Listeners: []string{address}, Min: instances - 1, Max: instances}
	e := newEngine(t, files)
	stop := startLoad(t, 4, address)
	for i := 0; i < moves && !t.Failed(); i++ {
		if _, err := h.Apply(t.Context(), []core.Service{shop}, e.files); err != nil {
			t.Fatal(err)
		}
		e.close()
		if i%2 == 0 { // in the other rounds the program is starting or has not started
			h.untilState("running")
		}
		released, err := h.Apply(t.Context(), nil, nil)
		if err != nil || len(released) != 1 || released[0].Address != address {
			t.Fatalf("Apply without services released %v, %v; want one listener on %s", released, err, address)
		}
		e = newEngine(t, released)
	}
	t.Log(stop(), "requests")
	e.close()
}

func TestLogsReturnAndFollowOutput(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: []string{"sh", "-c", "for i in 1 2 3; do echo line $i; done; echo error >&2; read x < /dev/null; exec sleep 1000"}})
	h.Wake(t.Context(), "shop")
	r, w := io.Pipe()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- h.Logs(ctx, "shop", 10, true, w) }()
	text := make([]byte, len("line 1\nline 2\nline 3\nerror\n"))
	if _, err := io.ReadFull(r, text); err != nil || string(text) != "line 1\nline 2\nline 3\nerror\n" {
		t.Errorf("followed log = %q, %v; want lines 1 to 3 and \"error\"", text, err)
	}
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("Logs after cancel = %v, want context.Canceled", err)
	}
	var last strings.Builder
	if err := h.Logs(t.Context(), "shop", 2, false, &last); err != nil || last.String() != "line 3\nerror\n" {
		t.Errorf("last 2 log lines = %q, %v; want \"line 3\\nerror\\n\"", last.String(), err)
	}
	file, err := os.ReadFile(h.o.State + "/shop.log")
	if err != nil || string(file) != string(text) {
		t.Errorf("shop.log = %q, %v; want %q", file, err, text)
	}
	if err := h.Logs(t.Context(), "other", 2, false, &last); !errors.Is(err, protocol.ErrUnknown) {
		t.Errorf("Logs of an unknown service = %v, want ErrUnknown", err)
	}
}

// Programs outlive a killed supervisor. The next supervisor stops them and takes over the address.
func TestNextSupervisorCleansUpAfterKilledOne(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	files, address := openShared(t, 1)
	protocol.CloseAll(files)
	service := core.Service{Command: goServer(), Listeners: []string{address}, Environment: h.marked("shop")}
	h.apply(service)
	requestConcurrently(t, 4, address)
	h.kill()
	before := h.processes("shop")
	if len(before) != 1 || requestOnce(address) != nil {
		t.Errorf("processes after the supervisor was killed = %v, want one that still serves requests", before)
	}
	if err := h.Wake(t.Context(), "shop"); !errors.Is(err, protocol.ErrNotRunning) {
		t.Errorf("Wake without a supervisor = %v, want ErrNotRunning", err)
	}
	h.start()
	h.apply(service)
	requestConcurrently(t, 4, address)
	if after := h.processes("shop"); len(after) != 1 || after[0] == before[0] {
		t.Errorf("processes under the new supervisor = %v, want one that is not among the old %v", after, before)
	}
}

// nginx, Redis and puma overwrite their environment with the process title.
func TestOrphansWithoutTheirEnvironmentAreEnded(t *testing.T) {
	t.Parallel()
	for _, state := range []core.ServiceState{"running", "frozen"} {
		h := newHost(t)
		self, err := os.Executable()
		if err != nil {
			t.Fatal(err)
		}
		address := porttest.Free(t)
		service := core.Service{Command: append([]string{"env", "-u", "ROOST_GROUP", self}, goServer()[1:]...), Listeners: []string{address},
			Environment: h.marked("shop")}
		if state == "frozen" {
			service.Freeze = 100 * time.Millisecond
		}
		h.apply(service)
		requestConcurrently(t, 1, address)
		h.untilState(state)
		before := h.processes("shop")
		h.kill()
		h.start()
		h.apply(service) // waits for the orphans, and starts nothing
		if left := h.processes("shop"); len(before) != 1 || len(left) > 0 {
			t.Fatalf("%s program: processes %v before the kill and %v under the new supervisor, want one and none", state, before, left)
		}
		requestConcurrently(t, 1, address)
	}
}

// pid returns the supervisor's PID.
func (h *host) pid() (pid int) {
	h.t.Helper()
	c, err := net.Dial("unix", h.o.Socket)
	if err != nil {
		h.t.Fatal(err)
	}
	defer c.Close()
	raw, _ := c.(*net.UnixConn).SyscallConn()
	raw.Control(func(fd uintptr) {
		peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
		if err != nil {
			h.t.Fatal(err)
		}
		pid = int(peer.Pid)
	})
	return pid
}

// kill sends SIGKILL to the supervisor, as the OOM killer does, and waits for it to exit.
func (h *host) kill() {
	h.t.Helper()
	pid := h.pid()
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		h.t.Fatal(err)
	}
	defer unix.Close(fd)
	unix.Kill(pid, unix.SIGKILL)
	pollFor(fd, unix.POLLIN, patience)
}

// A client such as "roost run" may be killed before the supervisor reads its request.
func TestApplyFromDisconnectedClientIsIgnored(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: goServer()})
	pid := h.pid()
	defer unix.Kill(pid, unix.SIGCONT)
	if err := errors.Join(unix.Kill(pid, unix.SIGSTOP), unix.Waitid(unix.P_PID, pid, nil, unix.WSTOPPED|unix.WNOWAIT, nil)); err != nil {
		t.Fatal(err)
	}
	why := errors.New("test timeout")
	ctx, cancel := context.WithTimeoutCause(t.Context(), 50*time.Millisecond, why)
	defer cancel()
	if _, err := h.Apply(ctx, nil, nil); err != why {
		t.Fatalf("Apply to a stopped supervisor = %v, want the context's cause %q", err, why)
	}
	unix.Kill(pid, unix.SIGCONT)
	if err := h.Wake(t.Context(), "shop"); err != nil {
		t.Fatalf("Wake after the abandoned removal of the service: %v", err)
	}
	h.untilState("running")
}

func TestSupervisorExitsWithoutBalancer(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	t.Setenv(aloneFor, "4s") // leaves a busy machine enough time to start watching
	h := newHost(t)
	h.apply(core.Service{Command: goServer(), Environment: h.marked("shop")})
	requestConcurrently(t, 1, h.address())
	fd, err := unix.PidfdOpen(h.pid(), 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if pollFor(fd, unix.POLLIN, 4500*time.Millisecond) {
		t.Error("the supervisor exited while a balancer was watching it")
	}
	h.leave()
	if !pollFor(fd, unix.POLLIN, patience) {
		t.Error("the supervisor did not exit after the balancer disconnected")
	}
	if left := h.processes("shop"); len(left) > 0 {
		t.Errorf("processes after the supervisor exited = %v, want none", left)
	}
}

func TestSecondSupervisorDoesNotStart(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	err := Run(t.Context(), h.o)
	if !errors.Is(err, ErrRunning) {
		t.Errorf("Run of a second supervisor = %v, want ErrRunning", err)
	}
	c, err := Start(t.Context(), h.o, "supervise", h.o.Socket, h.o.State) // as if another balancer had started it first
	if err != nil || c.Version != "v1" {
		t.Errorf("Start with a running supervisor = %+v, %v; want a client with version v1", c, err)
	}
}

func TestProgramRunsAsConfiguredUser(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("only root can start programs of other users")
	}
	h := newHost(t)
	h.apply(core.Service{Command: []string{"sh", "-c", "id -u; id -g; echo $USER $HOME $SHOP > /dev/stdout; exec sleep 1000"}, User: "nobody:0", Environment: []string{"SHOP=1"}})
	h.Wake(t.Context(), "shop")
	r, w := io.Pipe()
	go h.Logs(t.Context(), "shop", 10, true, w)
	want := "65534\n0\nnobody /nonexistent 1\n"
	text := make([]byte, len(want))
	if _, err := io.ReadFull(r, text); err != nil || string(text) != want {
		t.Errorf("the program's IDs and environment = %q, %v; want %q", text, err, want)
	}
}

func TestOtherUsersCannotConnect(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("needs root to run as another user")
	}
	h := newHost(t)
	dir := h.o.Socket[:strings.LastIndexByte(h.o.Socket, '/')]
	if err := errors.Join(os.Chmod(dir, 0o755), os.Chmod(h.o.Socket, 0o666)); err != nil {
		t.Fatal(err)
	}
	c := exec.Command("/proc/self/exe", "status", h.o.Socket)
	c.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	text, err := c.CombinedOutput()
	if want := "false only root and the supervisor's own user may connect: it runs as user 0, and you are user 65534\n"; err != nil || string(text) != want {
		t.Errorf("Dial as another user printed %q, %v; want %q", text, err, want)
	}
}

// The supervisor accepts requests from other versions, or rejects them with a clear error. Never change these lines.
func TestProtocolIsCompatibleWithOtherVersions(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	nc, err := net.Dial("unix", h.o.Socket)
	if err != nil {
		t.Fatal(err)
	}
	c := &protocol.Conn{UnixConn: nc.(*net.UnixConn)}
	defer c.Close()
	for _, test := range []struct {
		line string
		want protocol.Reply
	}{
		{`{"call":"version","colour":"red"}`, protocol.Reply{Version: "v1"}},
		{`{"call":"dance"}`, protocol.Reply{Version: "v1", Error: `supervisor version v1 does not support "dance"; upgrade the supervisor`}},
		{`{"call":"apply","services":[{"ID":"shop","Command":["true"],"Dir":"/","User":"","Environment":["A=1"],"Port":3000,"Min":0,"Max":1,` +
			`"Freeze":1000000000,"Stop":2000000000,"Listeners":["127.0.0.1:0"],"Colour":"red"}]}`, protocol.Reply{Version: "v1"}},
	} {
		if _, err := fmt.Fprintln(c, test.line); err != nil {
			t.Fatal(err)
		}
		var got protocol.Reply
		err := c.Receive(&got)
		got.Build = "" // differs for each binary
		if err != nil || !reflect.DeepEqual(got, test.want) {
			t.Errorf("reply to %s = %+v, %v; want %+v", test.line, got, err, test.want)
		}
	}
	if s := h.untilState("stopped"); s.Port != 3000 || !strings.HasPrefix(s.Address, "127.0.0.1:") {
		t.Errorf("status = %+v, want port 3000 and an address on 127.0.0.1", s)
	}
}

// pollFor reports whether fd gets one of the events within limit. The signals of the Go runtime and
// of exiting children interrupt poll(2), so it is called again.
func pollFor(fd int, events int16, limit time.Duration) bool {
	for end := time.Now().Add(limit); ; {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: events}}, int(max(0, time.Until(end).Milliseconds())))
		if err != unix.EINTR {
			return n == 1
		}
	}
}
