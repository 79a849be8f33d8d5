package supervisor

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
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
	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/waittest"
)

const patience = waittest.HangTimeout

// TestMain lets this binary also act as the supervisor, as a service's program and as docker.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "docker" {
		fmt.Println(runContainer(os.Args[1:]))
		os.Exit(125)
	}
	if len(os.Args) < 3 {
		os.Exit(m.Run())
	}
	switch os.Args[1] {
	case "supervise":
		if os.Getenv(oldKernel) != "" {
			if err := forbid(unix.SYS_SECCOMP, uint32(unix.ENOSYS)); err != nil {
				panic(err)
			}
		}
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
		defer stop()
		alone, _ := time.ParseDuration(os.Getenv(aloneFor))
		err := Run(ctx, Options{Socket: os.Args[2], State: os.Args[3], Version: "v1", Alone: alone, Log: slog.New(slog.NewTextHandler(os.Stderr, nil))})
		if err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
	case "serve":
		fmt.Println(http.ListenAndServe(":"+os.Args[2], http.HandlerFunc(serveRequest)))
		os.Exit(1)
	case "slow": // one connection at a time, each for 20 ms
		ln, err := net.Listen("tcp", ":"+os.Args[2])
		for err == nil {
			var c net.Conn
			if c, err = ln.Accept(); err == nil {
				http.ReadRequest(bufio.NewReader(c))
				time.Sleep(20 * time.Millisecond)
				fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: 10\r\nConnection: close\r\n\r\n%10d", os.Getpid())
				c.Close()
			}
		}
		panic(err)
	case "status":
		c, err := protocol.Dial(os.Args[2])
		fmt.Println(c != nil, err)
	default:
		os.Exit(m.Run())
	}
}

// serveRequest is the handler of goServer.
func serveRequest(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/client":
		host, _, _ := net.SplitHostPort(r.RemoteAddr)
		io.WriteString(w, host)
	case "/name":
		io.WriteString(w, os.Getenv("NAME"))
	case "/self":
		name, err := get("127.0.0.1", "127.0.0.1:"+os.Args[2], "/name")
		if err != nil {
			name = err.Error()
		}
		io.WriteString(w, name)
	case "/ready":
		if _, err := os.Stat("ready"); err != nil {
			fmt.Println("not ready")
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	default:
		io.WriteString(w, "hello")
	}
}

// get requests a path from a source address, and returns the body of a 200 response.
func get(source, address, path string) (string, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
	client := http.Client{Timeout: patience, Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	resp, err := client.Get("http://" + address + path)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = errors.New(resp.Status)
	}
	return string(body), err
}

// aloneFor is the environment variable that sets a supervisor's Options.Alone.
const aloneFor = "ROOST_TEST_ALONE"

// oldKernel is the environment variable that simulates a kernel without seccomp notifications.
const oldKernel = "ROOST_TEST_OLD_KERNEL"

// forbid makes a system call fail with errno in this process.
func forbid(call, errno uint32) error {
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: call, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | errno},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC,
		uintptr(unsafe.Pointer(&filter))); errno != 0 {
		return errno
	}
	return nil
}

// host is a supervisor with its client.
type host struct {
	t *testing.T
	*protocol.Client
	o Options

	mu     sync.Mutex
	states map[core.ServiceID]protocol.Status
	logged []string
	sizes  []int         // history of the number of instances of "shop"
	news   chan struct{} // closed by the next event
	leave  func()        // stops watching the supervisor
}

func newHost(t *testing.T) *host {
	t.Helper()
	dir, err := os.MkdirTemp("", "services") // t.TempDir may be too long for a socket, and others can't enter it
	if err != nil {
		t.Fatal(err)
	}
	h := &host{t: t, o: Options{Socket: filepath.Join(dir, "s"), State: filepath.Join(dir, "state")}, states: map[core.ServiceID]protocol.Status{}, news: make(chan struct{})}
	t.Cleanup(func() {
		text, _ := os.ReadFile(filepath.Join(h.o.State, "supervisor.err"))
		if t.Failed() || strings.Contains(string(text), "DATA RACE") {
			t.Errorf("the end of the supervisor's log:\n%s", text[max(0, len(text)-4000):])
		}
		os.RemoveAll(dir)
	})
	h.start()
	return h
}

// start starts the supervisor and stops it when the test ends.
func (h *host) start() {
	h.t.Helper()
	c, err := Start(h.t.Context(), h.o, "supervise", h.o.Socket, h.o.State)
	if err != nil {
		h.t.Fatal(err)
	}
	h.Client = c
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		c.Watch(ctx, h.take)
	}()
	h.leave = func() {
		stop()
		<-done
	}
	h.t.Cleanup(func() {
		end, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if err := c.End(end, 0); err != nil && !errors.Is(err, protocol.ErrNotRunning) {
			h.t.Errorf("cleanup: End: %v", err)
		}
		h.leave()
	})
}

func (h *host) take(e protocol.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if e.Service != nil {
		h.states[e.Service.ID] = *e.Service
		if n := len(h.sizes); e.Service.ID == "shop" && (n == 0 || h.sizes[n-1] != e.Service.Instances) {
			h.sizes = append(h.sizes, e.Service.Instances)
		}
	} else {
		h.logged = append(h.logged, e.Log.Text)
	}
	close(h.news)
	h.news = make(chan struct{})
}

func (h *host) apply(services ...core.Service) {
	h.t.Helper()
	for i := range services {
		if services[i].ID == "" {
			services[i].ID = "shop"
		}
		if services[i].Port == 0 {
			services[i].Port = 3000
		}
		if services[i].Listeners == nil {
			services[i].Listeners = []string{"127.0.0.1:0"}
		}
	}
	if _, err := h.Apply(h.t.Context(), services, nil); err != nil {
		h.t.Fatal(err)
	}
}

// until waits for the status of the service "shop" to satisfy a condition, and returns that status.
func (h *host) until(what string, is func(protocol.Status) bool) protocol.Status {
	h.t.Helper()
	return h.untilOf("shop", what, is)
}

func (h *host) untilOf(id core.ServiceID, what string, is func(protocol.Status) bool) (s protocol.Status) {
	h.t.Helper()
	waittest.OnChange(h.t, func() (string, <-chan struct{}) {
		h.mu.Lock()
		s = h.states[id]
		news := h.news
		h.mu.Unlock()
		if s.ID != "" && is(s) {
			return "", nil
		}
		return fmt.Sprintf("service %s is not %s; its status is %+v", id, what, s), news
	})
	return s
}

func (h *host) untilState(state core.ServiceState) protocol.Status {
	h.t.Helper()
	return h.until(string(state), func(s protocol.Status) bool { return s.State == state })
}

// untilLogged waits for a log line that contains text.
func (h *host) untilLogged(text string) {
	h.t.Helper()
	waittest.Until(h.t, func() string { // polls, because the file does not signal a change
		h.mu.Lock()
		all := strings.Join(h.logged, "\n")
		h.mu.Unlock()
		file, _ := os.ReadFile(filepath.Join(h.o.State, "supervisor.err")) // also has the lines from before the watch began
		if strings.Contains(all, text) || strings.Contains(string(file), text) {
			return ""
		}
		return fmt.Sprintf("the supervisor has not logged %q; its log:\n%s", text, all)
	})
}

func (h *host) address() string {
	return h.until("bound to an address", func(s protocol.Status) bool { return s.Address != "" }).Address
}

// requestOnce sends one request on a new connection, and returns an error unless the response is 200.
func requestOnce(address string) error {
	c, err := net.DialTimeout("tcp", address, patience)
	if err != nil {
		return err
	}
	defer c.Close()
	return requestOn(c, true)
}

func requestOn(c net.Conn, last bool) error {
	c.SetDeadline(time.Now().Add(patience))
	end := ""
	if last {
		end = "Connection: close\r\n"
	}
	if _, err := fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: shop\r\n%s\r\n", end); err != nil {
		return err
	}
	answer, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if _, err := io.Copy(io.Discard, answer.Body); err != nil {
		return err
	}
	if answer.StatusCode != http.StatusOK {
		return errors.New(answer.Status)
	}
	return nil
}

// requestConcurrently sends n concurrent requests, each of which must succeed.
func requestConcurrently(t *testing.T, n int, address string) {
	t.Helper()
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			if err := requestOnce(address); err != nil {
				t.Errorf("request to %s: %v", address, err)
			}
		})
	}
	all.Wait()
}

// goServer returns the command of an HTTP server that binds port 3000.
func goServer() []string { return []string{"/proc/self/exe", "serve", "3000"} }

// nodeScript keeps idle connections open. By default node.js closes them after five seconds, including time spent frozen.
const nodeScript = `const s = require('http').createServer((q, a) => a.end('hello')); s.keepAliveTimeout = 0; s.listen(3000)`

func node(t *testing.T) []string {
	t.Helper()
	return command(t, "node", "-e", nodeScript)
}

func python(t *testing.T, more ...string) []string {
	t.Helper()
	return command(t, "python3", append([]string{"-m", "http.server", "3000"}, more...)...)
}

func command(t *testing.T, name string, arguments ...string) []string {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil {
		t.Skip(err)
	}
	return append([]string{name}, arguments...)
}
