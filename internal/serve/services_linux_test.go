package serve

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/services/supervisor"
	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// supervise runs this test binary as the service supervisor, as cmd/roost does.
func supervise() int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	o := supervisor.Options{Version: "test"}
	flags := flag.NewFlagSet("supervise", flag.ExitOnError)
	flags.StringVar(&o.Socket, "socket", "", "")
	flags.StringVar(&o.State, "state", "", "")
	flags.BoolVar(&o.WithBalancer, "with-balancer", false, "")
	flags.DurationVar(&o.Alone, "alone", 0, "")
	flags.Parse(os.Args[2:])
	if os.Getenv(oldKernel) != "" {
		if err := forbidSeccomp(); err != nil {
			panic(err)
		}
	}
	if err := supervisor.Run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// oldKernel is the environment variable that simulates a kernel without seccomp notifications, where programs cannot be given a listener.
const oldKernel = "ROOST_TEST_OLD_KERNEL"

// forbidSeccomp makes further seccomp calls fail in this process.
func forbidSeccomp() error {
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_SECCOMP, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&filter))); errno != 0 {
		return errno
	}
	return nil
}

// pages returns the configuration of the service "shop". Its working directory has a file x that contains "page".
func pages(t *testing.T, command ...string) string {
	t.Helper()
	if _, err := exec.LookPath(command[0]); err != nil {
		t.Skip(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "x"), []byte("page"), 0o644); err != nil {
		t.Fatal(err)
	}
	for i := range command {
		command[i] = fmt.Sprintf("%q", command[i])
	}
	return fmt.Sprintf("services: { shop: { command: [ %s ], working_dir: %q, port: 3000 } }\n", strings.Join(command, ", "), dir)
}

func python(t *testing.T) string {
	return pages(t, "python3", "-m", "http.server", "3000", "--protocol", "HTTP/1.1")
}

func nodejs(t *testing.T) string {
	return pages(t, "node", "-e", "require('http').createServer((q, a) => a.end('page')).listen(3000)")
}

func (lb *testBalancer) awaitService(what string, ok func(protocol.Status) bool) protocol.Status {
	lb.t.Helper()
	var found protocol.Status
	lb.await(what, func(core.Status) bool {
		for _, s := range lb.services.States() {
			if s.ID == "shop" && ok(s) {
				found = s
				return true
			}
		}
		return false
	})
	return found
}

func TestAServiceStartsWithItsFirstConnectionAndEndsWithTheBalancer(t *testing.T) {
	t.Parallel()
	for name, service := range map[string]func(*testing.T) string{"python": python, "node.js": nodejs} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lb := start(t, `listeners: { web: { address: "127.0.0.1:0", service: shop } }`+"\n"+service(t), testOptions{})
			if s := lb.awaitService("the supervisor reports the service", func(protocol.Status) bool { return true }); s.State != "stopped" {
				t.Errorf("state before the first connection = %s, want stopped", s.State)
			}
			addr := lb.addr("web")
			if body := getOnce(t, addr); body != "page" {
				t.Errorf("body from the service = %q, want \"page\"", body)
			}
			lb.awaitService("the service is running after one start", func(s protocol.Status) bool { return s.State == "running" && s.Starts == 1 })
			socket := lb.services.Client()
			if err := lb.end(); err != nil {
				t.Errorf("Run() = %v, want a clean shutdown", err)
			}
			if _, err := socket.Status(t.Context()); err == nil {
				t.Error("the supervisor is still running after the balancer has shut down")
			}
			refused(t, addr)
		})
	}
}

// getOnce requests /x on a new connection and closes it, because an open connection would delay the service's stop.
func getOnce(t *testing.T, addr string) string {
	t.Helper()
	c := dial(t, addr)
	defer c.Close()
	body, _ := c.get("/x")
	return body
}

// startLoad sends requests from four clients, each request on a new connection, until stop is called. Every response must satisfy isValid.
func startLoad(t *testing.T, url string, isValid func(status int, body string) bool) (stop func()) {
	client := http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for ctx.Err() == nil {
				resp, err := client.Get(url)
				if err != nil {
					t.Errorf("a background request failed: %v", err)
					return
				}
				body, err := io.ReadAll(resp.Body)
				resp.Body.Close()
				if err != nil || !isValid(resp.StatusCode, string(body)) {
					t.Errorf("background GET %s = %s %q, %v; want 200 with the backend's body", url, resp.Status, body, err)
					return
				}
			}
		})
	}
	return func() { cancel(); all.Wait() }
}

func TestReloadsMoveAnAddressToAServiceAndBackUnderClients(t *testing.T) {
	t.Parallel()
	backend, _ := echo(t, "pool")
	web := porttest.Free(t)
	service := python(t)
	byPool := fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %q ] } }\n", web, backend)
	byService := fmt.Sprintf("listeners: { web: { address: %q, service: shop } }\n%s", web, service)
	lb := start(t, byPool, testOptions{})
	stop := startLoad(t, "http://"+web+"/x", func(status int, body string) bool { return status == 200 && (body == "page" || body == "pool /x") })
	defer stop()
	for range 3 {
		for _, step := range [][2]string{{byService, "page"}, {byPool, "pool /x"}} {
			lb.write(step[0])
			lb.reloaded()
			if body := getOnce(t, web); body != step[1] {
				t.Fatalf("body after the reload = %q, want %q", body, step[1])
			}
		}
	}
}

// The engine has accepted a connection, but its request arrives only while the address moves to a service.
func TestLateRequestIsServedWhenAddressMovesToService(t *testing.T) {
	t.Parallel()
	backend, _ := echo(t, "pool")
	web := porttest.Free(t)
	lb := start(t, fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %q ] } }\n", web, backend), testOptions{})
	c := dial(t, web)
	lb.await("the engine has accepted the connection", func(s core.Status) bool { return s.Listeners[0].Connections == 1 })
	time.AfterFunc(400*time.Millisecond, func() { io.WriteString(c, "GET /x HTTP/1.1\r\nHost: x\r\n\r\n") })
	lb.write(fmt.Sprintf("listeners: { web: { address: %q, service: shop } }\n%s", web, python(t)))
	lb.reloaded()
	if body, _ := c.receive(); body != "pool /x" {
		t.Errorf("body of the late request = %q, want \"pool /x\"", body)
	}
}

func TestReloadRejectedBySupervisorChangesNothing(t *testing.T) {
	t.Parallel()
	backend, _ := echo(t, "pool")
	web := porttest.Free(t)
	taken := porttest.Free(t)
	lb := start(t, fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %q ] } }\n", web, backend), testOptions{})
	stop := startLoad(t, "http://"+web+"/x", func(status int, body string) bool { return status == 200 && body == "pool /x" })
	defer stop()
	other := start(t, fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %q ] } }\n", taken, backend), testOptions{})
	defer other.end()
	lb.write(fmt.Sprintf("listeners: { web: { address: %q, service: shop }, more: { address: %q, service: more } }\n"+
		"services: { shop: { command: [ x ], port: 1 }, more: { command: [ x ], port: 2 } }\n", web, taken))
	r := lb.Reload(t.Context(), "api", false)
	if r.OK || !strings.Contains(fmt.Sprint(r.Errors), "more: listen on "+taken) {
		t.Errorf("reload = %+v, want a failure with \"more: listen on %s\"", r, taken)
	}
	if body, _ := dial(t, web).get("/x"); body != "pool /x" {
		t.Errorf("body after the failed reload = %q, want \"pool /x\"", body)
	}
}

func TestBalancerRespondsForProgramThatCannotStart(t *testing.T) {
	t.Parallel()
	lb := start(t, `listeners: { web: { address: "127.0.0.1:0", service: shop } }`+"\n"+pages(t, "python3", "-c", "raise ValueError('no luck')"), testOptions{})
	resp, err := http.Get("http://" + lb.addr("web") + "/x")
	if err != nil {
		t.Fatal(err)
	}
	body, _ := io.ReadAll(resp.Body)
	resp.Body.Close()
	if resp.StatusCode != 503 || resp.Header.Get("Retry-After") == "" || !strings.Contains(string(body), `"service_unavailable"`) {
		t.Errorf("GET /x = %s %v %s, want 503 with Retry-After and the code service_unavailable", resp.Status, resp.Header, body)
	}
	s := lb.awaitService("the service reports a problem", func(s protocol.Status) bool { return s.Problem != "" })
	if !strings.Contains(s.Problem, "last output: ValueError: no luck") {
		t.Errorf("Problem = %q, want it to contain \"last output: ValueError: no luck\"", s.Problem)
	}
	lb.log.await(0, "shop: exited with status 1")
}

func TestConnectionsAreForwardedWhenHandoverFails(t *testing.T) {
	t.Setenv(oldKernel, "yes")
	_, port, _ := net.SplitHostPort(porttest.Free(t))
	lb := start(t, `listeners: { web: { address: "127.0.0.1:0", service: shop } }`+"\n"+strings.ReplaceAll(nodejs(t), "3000", port), testOptions{})
	addr := lb.addr("web")
	for range 3 {
		if body := getOnce(t, addr); body != "page" {
			t.Errorf("body through the relay = %q, want \"page\"", body)
		}
	}
	if s := lb.awaitService("the service is running", func(s protocol.Status) bool { return s.State == "running" }); s.Relayed == "" {
		t.Errorf("service status = %+v, want a reason in Relayed", s)
	}
	tunnel := dial(t, addr) // a relayed connection must not delay the shutdown longer than a direct one
	tunnel.get("/x")
	tunnel.Close()
	if err := lb.end(); err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
}

// killSupervisor kills the supervisor of the state directory dir.
func killSupervisor(t *testing.T, dir string) {
	t.Helper()
	c, err := net.Dial("unix", filepath.Join(dir, "services.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	raw, err := c.(*net.UnixConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	raw.Control(func(fd uintptr) {
		peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
		if err != nil || syscall.Kill(int(peer.Pid), syscall.SIGKILL) != nil {
			t.Errorf("cannot kill the supervisor (SO_PEERCRED error: %v)", err)
		}
	})
}

func TestKilledSupervisorIsReplaced(t *testing.T) {
	t.Parallel()
	dir := state(t)
	web := porttest.Free(t)
	lb := start(t, fmt.Sprintf("listeners: { web: { address: %q, service: shop } }\n%sstate: %s\nadmin: { listen: off }\n", web, nodejs(t), dir), testOptions{})
	if body := getOnce(t, web); body != "page" {
		t.Errorf("body before the supervisor was killed = %q, want \"page\"", body)
	}
	killed := lb.services.Client()
	killSupervisor(t, dir)
	lb.log.await(0, "the service supervisor exited; starting a new one")
	lb.await("another supervisor runs", func(core.Status) bool { return lb.services.Client() != killed })
	lb.awaitService("the service has no problem under the new supervisor", func(s protocol.Status) bool { return s.Problem == "" })
	if body := getOnce(t, web); body != "page" {
		t.Errorf("body with the new supervisor = %q, want \"page\"", body)
	}
}

func TestBalancersWithoutStateHaveTheirOwnServices(t *testing.T) {
	t.Parallel()
	dir := state(t)
	var webs []string
	for _, name := range []string{"a", "b"} {
		web := porttest.Free(t)
		start(t, fmt.Sprintf("listeners: { web: { address: %q, service: shop } }\n%sstate: off\nadmin: { listen: off, socket: %s/%s.sock }\n", web, python(t), dir, name), testOptions{})
		webs = append(webs, web)
	}
	for _, web := range webs {
		if body := getOnce(t, web); body != "page" {
			t.Errorf("body from the service at %s = %q, want \"page\"", web, body)
		}
	}
}

// A second balancer in a state directory starts with a warning, but must not touch the first balancer's services.
func TestServicesBelongToOneBalancer(t *testing.T) {
	t.Parallel()
	dir := state(t)
	web := porttest.Free(t)
	service := python(t)
	text := func(web, name string) string {
		return fmt.Sprintf("listeners: { web: { address: %q, service: shop } }\n%sstate: %s\nadmin: { listen: off, socket: %s/%s.sock }\n", web, service, dir, dir, name)
	}
	start(t, text(web, "a"), testOptions{})
	backend, _ := echo(t, "pool")
	other := start(t, fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %q ] } }\nstate: %s\nadmin: { listen: off, socket: %s/b.sock }\n", backend, dir, dir), testOptions{})
	other.write(text(porttest.Free(t), "b"))
	if r := other.Reload(t.Context(), "api", false); r.OK || !strings.Contains(fmt.Sprint(r.Errors), "another balancer manages the services in "+dir) {
		t.Errorf("reload of the second balancer = %+v, want a failure with \"another balancer manages the services in %s\"", r, dir)
	}
	if err := other.end(); err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
	if body := getOnce(t, web); body != "page" {
		t.Errorf("body from the first balancer's service = %q, want \"page\"", body)
	}
}

// systemd runs the supervisor in its own unit and restarts it. A supervisor started by the balancer would inherit the limits of the balancer's unit.
func TestABalancerWaitsForASupervisorThatItDidNotStart(t *testing.T) {
	t.Parallel()
	dir := state(t)
	web := porttest.Free(t)
	socket := filepath.Join(dir, "services.sock")
	unit := func() *exec.Cmd {
		c := exec.Command(os.Args[0], "supervise", "--socket", socket, "--state", filepath.Join(dir, "services"))
		c.Stderr = t.Output()
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Process.Signal(syscall.SIGTERM); c.Wait() })
		waittest.Until(t, func() string {
			if _, err := protocol.Dial(socket); err != nil {
				return err.Error()
			}
			return ""
		})
		return c
	}
	first := unit()
	lb := start(t, fmt.Sprintf("listeners: { web: { address: %q, service: shop } }\n%sstate: %s\nadmin: { listen: off }\n", web, python(t), dir), testOptions{})
	if body := getOnce(t, web); body != "page" {
		t.Errorf("body with the first supervisor = %q, want \"page\"", body)
	}
	first.Process.Kill()
	first.Wait()
	lb.log.await(0, "the service supervisor exited; it is managed externally and must be started again")
	lb.await("the service reports the missing supervisor", func(s core.Status) bool {
		return len(s.Services) == 1 && strings.Contains(s.Services[0].Problem, "supervisor")
	})
	unit()
	lb.awaitService("the service has no problem under the restarted supervisor", func(s protocol.Status) bool { return s.Problem == "" })
	if body := getOnce(t, web); body != "page" {
		t.Errorf("body with the restarted supervisor = %q, want \"page\"", body)
	}
	if lb.services.Client().WithBalancer {
		t.Error("the balancer started its own supervisor instead of waiting for the external one")
	}
}

// A service keeps serving when its balancer is killed. The next balancer adopts it and is upgraded, without restarting it.
func TestServicesOutliveTheirBalancer(t *testing.T) {
	t.Parallel()
	dir := state(t)
	web := porttest.Free(t)
	text := fmt.Sprintf("listeners: { web: { address: %q, service: shop } }\n%sstate: %s\nadmin: { listen: off }\n", web, python(t), dir)
	file := filepath.Join(t.TempDir(), "roost.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	first := exec.Command(os.Args[0])
	first.Env, first.Stderr = append(os.Environ(), childRole+"="+file), t.Output()
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	waittest.For(t, "the balancer listens", func() bool { return connects("tcp", web) })
	open := dial(t, web)
	if body, _ := open.get("/x"); body != "page" {
		t.Errorf("body before the balancer was killed = %q, want \"page\"", body)
	}
	first.Process.Kill()
	first.Wait()
	if body, _ := open.get("/x"); body != "page" {
		t.Errorf("body after the balancer was killed = %q, want \"page\"", body)
	}
	stop := startLoad(t, "http://"+web+"/x", func(status int, body string) bool { return status == 200 && body == "page" })
	lb := upgradable(t, text)
	if s := lb.awaitService("the next balancer reports the service as running", func(s protocol.Status) bool { return s.State == "running" }); s.Starts != 1 {
		t.Errorf("the service was started %d times, want 1", s.Starts)
	}
	up, err := lb.Upgrade(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	endChild(t, dir+"/roost.sock", up.PID)
	if body, _ := open.get("/x"); body != "page" {
		t.Errorf("body after the upgrade = %q, want \"page\"", body)
	}
	stop()
	open.Close()
	if err := lb.end(); err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
	c, err := protocol.Dial(filepath.Join(dir, "services.sock"))
	if err != nil {
		t.Fatalf("the supervisor is unreachable after the old process has exited: %v", err)
	}
	if all, err := c.Status(t.Context()); err != nil || len(all) != 1 || all[0].Starts != 1 {
		t.Errorf("services after the upgrade = %+v, %v; want one with 1 start", all, err)
	}
}
