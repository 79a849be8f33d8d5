package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// balancer is a running `roost serve`.
type balancer struct {
	*child
	addr  string            // of the first listener
	addrs map[string]string // of every listener, by name
	admin string
	state string // its state directory
	// dial connects to the admin listener. If nil, the default transport is used.
	dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// serve starts a balancer with flags on a free port, and waits until it listens. Later flags override earlier ones.
func serve(t testing.TB, args ...string) *balancer {
	t.Helper()
	return launch(t, 1, porttest.Free(t), append([]string{"--listen", "127.0.0.1:0"}, args...)...)
}

// serveConfig starts a balancer with a configuration file, and waits until the given number of listeners are open. ADMIN in
// config is replaced with a free address.
func serveConfig(t testing.TB, listeners int, config string) *balancer {
	t.Helper()
	admin := porttest.Free(t)
	file := filepath.Join(t.TempDir(), "roost.yaml")
	if err := os.WriteFile(file, []byte(strings.ReplaceAll(config, "ADMIN", admin)), 0o600); err != nil {
		t.Fatal(err)
	}
	return launch(t, listeners, admin, "-c", file)
}

// listening matches the line that serve logs once a listener is open and the first table is published.
var listening = regexp.MustCompile(`msg=listening listener="?([^" ]+)"? address="?([^" ]+)"?`)

func launch(t testing.TB, listeners int, admin string, args ...string) *balancer {
	t.Helper()
	if args[0] != "-c" {
		args = append([]string{"--admin", admin}, args...)
	}
	return launchIn(t, listeners, shortDir(t), admin, args...)
}

// launchIn starts a balancer with a state directory, which an earlier process may have used.
func launchIn(t testing.TB, listeners int, state, admin string, args ...string) *balancer {
	t.Helper()
	return launchBinary(t, roostBinary(t), listeners, state, admin, args...)
}

func launchBinary(t testing.TB, bin string, listeners int, state, admin string, args ...string) *balancer {
	t.Helper()
	b := launchCommand(t, exec.Command(bin, append([]string{"serve"}, args...)...), state, admin)
	b.serving(t, listeners)
	return b
}

// launchCommand starts a balancer with cmd, without waiting for it.
func launchCommand(t testing.TB, cmd *exec.Cmd, state, admin string) *balancer {
	t.Helper()
	cmd.Env = append(os.Environ(), "STATE_DIRECTORY="+state)
	return &balancer{child: start(t, cmd), addrs: map[string]string{}, admin: admin, state: state}
}

// serving waits until the given number of listeners are open, and records their addresses.
func (b *balancer) serving(t testing.TB, listeners int) {
	t.Helper()
	b.stderr.await(t, listeners, "msg=listening", func(line string) bool {
		m := listening.FindStringSubmatch(line)
		if m == nil {
			return false
		}
		if b.addr == "" {
			b.addr = m[2]
		}
		b.addrs[m[1]] = m[2]
		return true
	})
}

func (b *balancer) url(path string) string { return "http://" + b.addr + path }

// term sends SIGTERM to the balancer and returns its exit code.
func (b *balancer) term(t testing.TB) int {
	t.Helper()
	b.signal(t, syscall.SIGTERM)
	return b.wait(t, patience)
}

// roost runs a roost command against the balancer's socket.
func (b *balancer) roost(t testing.TB, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	return command(t, 2*patience, "", roostBinary(t), append(args, "--socket", filepath.Join(b.state, "roost.sock"))...)
}

// must is like roost, but fails the test unless the command succeeds.
func (b *balancer) must(t testing.TB, args ...string) string {
	t.Helper()
	stdout, stderr, code := b.roost(t, args...)
	if code != 0 {
		t.Fatalf("roost %s: exit code %d, want 0\n%s%s", strings.Join(args, " "), code, stdout, stderr)
	}
	return stdout
}

// ask sends an authenticated GET request to the admin listener.
func (b *balancer) ask(t testing.TB, path string) (status int, header http.Header, body string) {
	t.Helper()
	return b.tell(t, http.MethodGet, path)
}

// post sends an authenticated POST request to the admin listener.
func (b *balancer) post(t testing.TB, path string) (status int, body string) {
	t.Helper()
	status, _, body = b.tell(t, http.MethodPost, path)
	return status, body
}

func (b *balancer) tell(t testing.TB, method, path string) (status int, header http.Header, body string) {
	t.Helper()
	return b.send(t, method, path, "")
}

// send sends an authenticated request to the admin listener, with a JSON body unless json is "".
func (b *balancer) send(t testing.TB, method, path, json string) (status int, header http.Header, body string) {
	t.Helper()
	status, header, body, err := b.call(patience, method, path, json)
	if err != nil {
		t.Fatalf("admin: %s %s: %v", method, path, err)
	}
	return status, header, body
}

// call is like send, but returns an error if the balancer has exited or is paused.
func (b *balancer) call(limit time.Duration, method, path, json string) (status int, header http.Header, body string, err error) {
	token, err := os.ReadFile(filepath.Join(b.state, "admin.token"))
	if err != nil {
		return 0, nil, "", err
	}
	req, err := http.NewRequest(method, "http://"+b.admin+path, strings.NewReader(json))
	if err != nil {
		return 0, nil, "", err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	if json != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	client := &http.Client{Timeout: limit}
	if b.dial != nil {
		client.Transport = &http.Transport{DialContext: b.dial, DisableKeepAlives: true}
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, nil, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, resp.Header, string(text), err
}

func (b *balancer) status(t testing.TB) core.Status {
	t.Helper()
	code, _, body := b.ask(t, "/api/v1/status")
	var s core.Status
	if err := json.Unmarshal([]byte(body), &s); code != http.StatusOK || err != nil {
		t.Fatalf("GET /api/v1/status: status %d, decoding error %v; want 200 and valid JSON\n%s", code, err, body)
	}
	return s
}

// nodeStatus returns the balancer's status of one node.
func (b *balancer) nodeStatus(t testing.TB, id string) core.NodeStatus {
	t.Helper()
	for _, p := range b.status(t).Pools {
		for _, n := range p.Nodes {
			if string(n.ID) == id {
				return n
			}
		}
	}
	t.Fatalf("/api/v1/status does not list node %q", id)
	return core.NodeStatus{}
}

// awaitNode waits until a node has its full weight or, if whole is false, none. A node has its full weight before its first health check.
func (b *balancer) awaitNode(t testing.TB, id string, whole bool) core.NodeStatus {
	t.Helper()
	var n core.NodeStatus
	waittest.Until(t, func() string {
		n = b.nodeStatus(t, id)
		if (whole && n.Effective >= n.Weight) || (!whole && n.Effective == 0) {
			return ""
		}
		return fmt.Sprintf("node %s has effective weight %v of %v (health %s, reason %q), want %s", id, n.Effective, n.Weight, n.Health, n.Reason,
			map[bool]string{true: "its full weight", false: "0"}[whole])
	})
	return n
}

func listenOn(t testing.TB, addr string) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return ln
}

func portIn(address string) string { return address[strings.LastIndexByte(address, ':')+1:] }

const onlyNode = "pools: { fn: { nodes: [ 'a=%s' ], health: { probe: none } } }"
