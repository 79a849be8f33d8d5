package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"roost/internal/machine/waittest"

	"github.com/coder/websocket"
)

// TestSocketsOfOneRoomMeetOnOneNode opens many WebSockets at once.
func TestSocketsOfOneRoomMeetOnOneNode(t *testing.T) {
	t.Parallel()
	addrs, h := rooms(t, 3)
	b := serve(t, "--nodes", nodeList(addrs...))
	const many, sockets = 13, 5 // 13, so that taking turns among three nodes does not look like a home
	for i := range many * sockets {
		conn := dialRoom(t, b.url(fmt.Sprintf("/rooms/%d", i%many)))
		defer conn.CloseNow()
	}
	at := map[string]map[string]int{}
	used := map[string]bool{}
	for range many * sockets {
		s := <-h.sockets
		if at[s.path] == nil {
			at[s.path] = map[string]int{}
		}
		at[s.path][s.node]++
		used[s.node] = true
	}
	for path, nodes := range at {
		if len(nodes) != 1 {
			t.Errorf("the sockets of %s are on %v", path, nodes)
		}
	}
	if len(used) != len(addrs) {
		t.Errorf("%d rooms are all on %v", many, used)
	}
	waittest.Until(t, func() string { // the last client may see its upgrade before it is counted
		if got := b.status(t).Pools[0].InFlight; got != 0 {
			return fmt.Sprintf("%d idle WebSockets count as %d requests in flight", many*sockets, got)
		}
		return ""
	})
}

// finding is what a WebSocket client says of one thing it tried.
type finding struct {
	Name string `json:"name"`
	OK   bool   `json:"ok"`
	Got  string `json:"got"`
}

// wanted are the names of what each client tries.
var wanted = []string{"text", "binary", "1 MiB", "node closes", "client closes"}

func judge(t *testing.T, found []finding, names []string) {
	t.Helper()
	ok := map[string]bool{}
	for _, f := range found {
		ok[f.Name] = f.OK
		if !f.OK {
			t.Errorf("%s: got %s", f.Name, f.Got)
		}
	}
	for _, name := range names {
		if _, tried := ok[name]; !tried {
			t.Errorf("%s: not tried", name)
		}
	}
}

// judgeClose checks what the node heard when the client closed.
func judgeClose(t *testing.T, h *heard) {
	t.Helper()
	for limit := time.After(patience); ; {
		select {
		case c := <-h.closes:
			if c.path != "/rooms/client-closes" {
				continue
			}
			if c.Code != 4001 || c.Reason != "enough" {
				t.Errorf("the node heard code %d %q, want 4001 enough", c.Code, c.Reason)
			}
			return
		case <-limit:
			t.Fatal("the node never heard that the client closed")
		}
	}
}

// TestWebSocketByWS uses npm's ws, the client and server that most of the world runs.
func TestWebSocketByWS(t *testing.T) {
	t.Parallel()
	node, dir := program(t, "node", "nodejs"), npmInstall(t, "ws", t.TempDir())
	addrs, h := rooms(t, 2)
	b := serve(t, "--nodes", nodeList(addrs...))
	out, errs, code := command(t, time.Minute, dir, node, "client.mjs", "ws://"+b.addr)
	if code != 0 {
		t.Fatalf("exit code %d\n%s%s", code, out, errs)
	}
	var found []finding
	if err := json.Unmarshal([]byte(out), &found); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	judge(t, found, append([]string{"ping", "compressed"}, wanted...))
	judgeClose(t, h)
}

// npmInstall copies a package of testdata to dir, installs what it has pinned, and returns dir.
func npmInstall(t testing.TB, name, dir string) string {
	t.Helper()
	if err := os.CopyFS(dir, os.DirFS("testdata/"+name)); err != nil {
		t.Fatal(err)
	}
	install := online(program(t, "npm"), "ci", "--prefer-offline", "--no-audit", "--no-fund", "--ignore-scripts")
	if out, errs, code := command(t, 2*time.Minute, dir, "env", install...); code != 0 {
		missing(t, "npm cannot install "+name+": "+out+errs)
	}
	return dir
}

// TestWebSocketAndEventsByBrowser opens a page in a real browser, through Roost, and lets it report.
func TestWebSocketAndEventsByBrowser(t *testing.T) {
	t.Parallel()
	addrs, h := rooms(t, 2)
	b := serve(t, "--nodes", nodeList(addrs...))
	judgePage(t, browse(t, b.url("/page")), h)
}

// TestWebSocketOverHTTP2ByBrowser does so with TLS, where a browser opens WebSockets on the connection that it has (RFC 8441).
func TestWebSocketOverHTTP2ByBrowser(t *testing.T) {
	t.Parallel()
	addrs, h := rooms(t, 2)
	cert := newCA(t).issue(t, 7, "127.0.0.1")
	b := serveConfig(t, 1, fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0", via: roost, tls: { certificates: [ { cert: %q, key: %q } ] } } }
pools: { rooms: { nodes: [ %q, %q ] } }
admin: { listen: "ADMIN" }
`, cert.cert, cert.key, addrs[0], addrs[1]))
	judgePage(t, browse(t, "https://"+b.addr+"/page"), h)
	for len(h.sockets) > 0 {
		if s := <-h.sockets; !strings.HasPrefix(s.via, "2") {
			t.Errorf("%s came via %q, not over HTTP/2", s.path, s.via)
		}
	}
}

// browse opens a page in Chromium, which looks up no names and takes any certificate. The page's console goes to stderr.
func browse(t testing.TB, url string) *child {
	t.Helper()
	return start(t, browserCommand(t, url, "127.0.0.1"))
}

// browserCommand returns the command for a Chromium that reaches only one IP address.
func browserCommand(t testing.TB, url, ip string) *exec.Cmd {
	t.Helper()
	path := program(t, "chromium", "chromium-browser", "google-chrome")
	args := []string{"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--disable-sync", "--disable-dev-shm-usage", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE " + ip,
		"--ignore-certificate-errors", "--enable-logging=stderr", "--user-data-dir=" + profile(t), "--remote-debugging-port=0"}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // it does not start otherwise
	}
	return exec.Command(path, append(args, url)...)
}

func judgePage(t *testing.T, browser *child, h *heard) {
	t.Helper()
	var report []byte
	select {
	case report = <-h.reports:
	case <-browser.gone:
		t.Fatal("the browser has ended without a report")
	case <-time.After(time.Minute):
		t.Fatal("the page has not reported within a minute")
	}
	var found []finding
	if err := json.Unmarshal(report, &found); err != nil {
		t.Fatalf("%v\n%s", err, report)
	}
	judge(t, found, append([]string{"events"}, wanted...))
	judgeClose(t, h)
}

// profile is a fresh directory for a browser, which may write to it after it was told to end.
func profile(t testing.TB) string {
	dir, err := os.MkdirTemp("", "roost-e2e-browser-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		waittest.Until(t, func() string {
			if err := os.RemoveAll(dir); err != nil {
				return err.Error()
			}
			return ""
		})
	})
	return dir
}

// TestBigMessagesAndCompressionPassUnchanged sends what a client library does not: many messages at once, of every size
// around the edges of buffers, in both directions.
func TestBigMessagesAndCompressionPassUnchanged(t *testing.T) {
	t.Parallel()
	addrs, _ := rooms(t, 1)
	b := serve(t, "--nodes", nodeList(addrs...))
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	conn := dialRoom(t, b.url("/rooms/big"))
	defer conn.CloseNow()
	conn.SetReadLimit(8 << 20)
	var sizes []int
	for n := 1; n <= 4<<20; n *= 4 {
		sizes = append(sizes, n-1, n, n+1)
	}
	sent := make(chan error, 1)
	go func() {
		for _, n := range sizes {
			if err := conn.Write(ctx, websocket.MessageBinary, []byte(strings.Repeat("x", n))); err != nil {
				sent <- err
				return
			}
		}
		sent <- nil
	}()
	for _, n := range sizes {
		_, data, err := conn.Read(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if len(data) != n || strings.Trim(string(data), "x") != "" {
			t.Fatalf("a message of %d bytes came back as %d", n, len(data))
		}
	}
	if err := <-sent; err != nil {
		t.Error(err)
	}
	if err := conn.Close(websocket.StatusNormalClosure, "done"); err != nil {
		t.Errorf("close: %v", err)
	}
}
