//go:build amd64 || arm64

package launch

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

const (
	port     = 3000 // the programs bind this port, but the call is intercepted, so it is never opened
	patience = waittest.HangTimeout
)

// newListener returns a listener on a free loopback port. It disables MPTCP, which Go enables by default.
func newListener(t *testing.T, f Family) *os.File {
	t.Helper()
	network := "tcp"
	address := "[::1]:0"
	switch f {
	case IPv4:
		network = "tcp4"
		address = "127.0.0.1:0"
	case IPv6Only:
		network = "tcp6"
	}
	return listen(t, network, address)
}

func listen(t *testing.T, network, address string) *os.File {
	t.Helper()
	var config net.ListenConfig
	config.SetMultipathTCP(false)
	l, err := config.Listen(context.Background(), network, address)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	file, err := l.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	return file
}

func address(t *testing.T, listener *os.File) string {
	t.Helper()
	l, err := net.FileListener(listener)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// sendRequest connects and sends a request. It does not wait for the response, because the program may not be running yet.
func sendRequest(t *testing.T, address string) net.Conn {
	t.Helper()
	conn, err := net.DialTimeout("tcp", address, patience)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(patience))
	if _, err := fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	return conn
}

func checkResponse(t *testing.T, conn net.Conn) {
	t.Helper()
	r, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatalf("read the program's response: %v", err)
	}
	if r.StatusCode != http.StatusOK {
		t.Fatalf("the program responded with %s, want 200 OK", r.Status)
	}
}

// start starts a program and kills it when the test ends. It logs the program's output if the test fails.
func start(t *testing.T, p Program) *Process {
	t.Helper()
	output, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	if p.Output == nil {
		p.Output = output
	}
	process, err := Start(p)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		end(process)
		if text, _ := os.ReadFile(output.Name()); t.Failed() {
			t.Logf("%q wrote:\n%s", p.Command, text)
		}
		output.Close()
	})
	return process
}

func end(p *Process) {
	syscall.Kill(-p.PID, syscall.SIGKILL) // each of these programs has only one process group
	p.Wait()
	<-p.Ended()
}

// publicDir returns a directory that other users can use too.
func publicDir(t *testing.T) string {
	dir := t.TempDir()
	for path, mode := range map[string]os.FileMode{filepath.Dir(dir): 0o755, dir: 0o777} {
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// programs lists common servers. Each binds its port in a different way.
var programs = []struct {
	name, needs string // the subtest's name, and the program that must be in PATH
	command     func(t *testing.T, dir string) []string
	families    []Family
	hidePort    bool
}{
	{"node.js", "node", func(*testing.T, string) []string {
		return []string{"node", "-e", `require("http").createServer((_, r) => r.end("hello")).listen(3000)`}
	}, []Family{IPv6}, false},
	{"node.js with a cluster", "node", func(t *testing.T, dir string) []string {
		write(t, filepath.Join(dir, "server.js"), `const cluster = require("cluster")
			if (cluster.isPrimary) { cluster.fork(); cluster.fork() }
			else require("http").createServer((_, r) => r.end("hello")).listen(3000)`)
		return []string{"node", "server.js"}
	}, []Family{IPv6}, true},
	{"npm start", "npm", func(t *testing.T, dir string) []string {
		write(t, filepath.Join(dir, "package.json"), `{ "scripts": { "start": "node server.js" } }`)
		write(t, filepath.Join(dir, "server.js"), `require("http").createServer((_, r) => r.end("hello")).listen(3000, "0.0.0.0")`)
		return []string{"npm", "start"}
	}, []Family{IPv4}, false},
	{"Python", "python3", func(*testing.T, string) []string {
		return []string{"python3", "-m", "http.server", "3000"}
	}, []Family{IPv4}, false},
	{"Go", "", func(*testing.T, string) []string { return helper("serve") }, []Family{IPv6}, false},
	{"nginx", "nginx", func(t *testing.T, dir string) []string {
		write(t, filepath.Join(dir, "nginx.conf"), fmt.Sprintf(`
			worker_processes 2; daemon off; pid %[1]s/pid; error_log stderr; events {}
			http {
				access_log off; client_body_temp_path %[1]s/1; proxy_temp_path %[1]s/2; fastcgi_temp_path %[1]s/3;
				uwsgi_temp_path %[1]s/4; scgi_temp_path %[1]s/5;
				server { listen 3000; listen [::]:3000; return 200 hello; }
			}`, dir))
		return []string{"nginx", "-e", "stderr", "-c", filepath.Join(dir, "nginx.conf")}
	}, []Family{IPv4, IPv6Only}, false},
}

func TestProgramsServeQueuedClients(t *testing.T) {
	for _, p := range programs {
		t.Run(p.name, func(t *testing.T) {
			need(t, p.needs)
			testWaiting(t, p.command, p.families, p.hidePort, nil)
		})
		if os.Geteuid() == 0 {
			t.Run(p.name+" as another user", func(t *testing.T) {
				need(t, p.needs)
				testWaiting(t, p.command, p.families, p.hidePort, &syscall.Credential{Uid: 65534, Gid: 65534})
			})
		}
	}
}

func testWaiting(t *testing.T, command func(*testing.T, string) []string, families []Family, hidePort bool, user *syscall.Credential) {
	listeners := map[Family]*os.File{}
	waiting := []net.Conn{}
	for _, f := range families {
		listeners[f] = newListener(t, f)
		for range 20 {
			waiting = append(waiting, sendRequest(t, address(t, listeners[f])))
		}
	}
	var mu sync.Mutex
	ready := false
	dir := publicDir(t)
	process := start(t, Program{
		Command: command(t, dir), Dir: dir, Environment: environment(dir), Credential: user, Port: port, HidePort: hidePort,
		Listener: func(f Family) (syscall.Conn, error) {
			if listeners[f] == nil {
				t.Errorf("the program requested a listener for %v, want only %v", f, families)
			}
			return listeners[f], nil
		},
		Bound: func(b Bind) {
			mu.Lock()
			defer mu.Unlock()
			ready = ready || (b.Port == port && b.Given && b.Listens)
			if b.Problem != nil {
				t.Errorf("Bind.Problem = %v, want nil", b.Problem)
			}
		},
	})
	for _, conn := range waiting {
		checkResponse(t, conn)
		conn.Close()
	}
	mu.Lock()
	if !ready {
		t.Error("the program responds, but Bound never reported that it listens")
	}
	mu.Unlock()

	end(process)
	checkNoLeakedDescriptors(t)
}

func environment(home string) []string {
	return []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=" + home,
		"npm_config_update_notifier=false", "npm_config_offline=true"}
}

// checkNoLeakedDescriptors checks that no seccomp or pidfd descriptor of an exited program is still open.
func checkNoLeakedDescriptors(t *testing.T) {
	t.Helper()
	files, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if link, _ := os.Readlink("/proc/self/fd/" + file.Name()); strings.Contains(link, "seccomp") || strings.Contains(link, "pidfd") {
			t.Errorf("descriptor %s is still open: %s", file.Name(), link)
		}
	}
}

// need skips the test if program is not installed. In CI it fails the test instead.
func need(t *testing.T, program string) {
	t.Helper()
	if program == "" {
		return
	}
	if _, err := exec.LookPath(program); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal(err)
		}
		t.Skip(err)
	}
}

// TestWithoutPrivileges runs all other tests as an unprivileged user.
func TestWithoutPrivileges(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root to drop privileges")
	}
	cmd := exec.Command("/proc/self/exe", "-test.v", "-test.skip", "^TestWithoutPrivileges$")
	cmd.Dir, cmd.Env = "/", append(environment("/"), "CI="+os.Getenv("CI"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	output, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(output), "--- PASS: TestProgramsServeQueuedClients") {
		t.Errorf("tests as user 65534: error %v, want success including TestProgramsServeQueuedClients; output:\n%s", err, output)
	}
}
