package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"roost/internal/testkit/waittest"
)

// TestSocketsOfOneRoomMeetOnOneNode opens many WebSockets at once.
func TestSocketsOfOneRoomMeetOnOneNode(t *testing.T) {
	t.Parallel()
	addrs, h := rooms(t, 3)
	b := serve(t, "--nodes", nodeList(addrs...))
	const many, sockets = 13, 5 // 13, so that round robin over three nodes cannot pass as affinity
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
			t.Errorf("the WebSockets of %s are on %v, want one node", path, nodes)
		}
	}
	if len(used) != len(addrs) {
		t.Errorf("%d rooms are on %v, want all %d nodes", many, used, len(addrs))
	}
	waittest.Until(t, func() string { // the last client may see its upgrade before it is counted
		if got := b.status(t).Pools[0].InFlight; got != 0 {
			return fmt.Sprintf("%d idle WebSockets count as %d requests in flight, want 0", many*sockets, got)
		}
		return ""
	})
}

// finding is the result of one check by a WebSocket client.
type finding struct {
	Name string `json:"name"`
	OK   bool   `json:"ok"`
	Got  string `json:"got"`
}

// commonChecks names the checks that every client runs.
var commonChecks = []string{"text", "binary", "1 MiB", "node closes", "client closes"}

func checkFindings(t *testing.T, found []finding, names []string) {
	t.Helper()
	ok := map[string]bool{}
	for _, f := range found {
		ok[f.Name] = f.OK
		if !f.OK {
			t.Errorf("the client's check %q failed with the result %s", f.Name, f.Got)
		}
	}
	for _, name := range names {
		if _, tried := ok[name]; !tried {
			t.Errorf("the client did not run the check %q", name)
		}
	}
}

// checkClientClose checks the close frame that the node received from the client.
func checkClientClose(t *testing.T, h *roomEvents) {
	t.Helper()
	for limit := time.After(patience); ; {
		select {
		case c := <-h.closes:
			if c.path != "/rooms/client-closes" {
				continue
			}
			if c.Code != 4001 || c.Reason != "enough" {
				t.Errorf("the node received close code %d and reason %q, want 4001 and \"enough\"", c.Code, c.Reason)
			}
			return
		case <-limit:
			t.Fatalf("the node did not receive the client's close frame within %v", patience)
		}
	}
}

// TestWebSocketsWorkWithNpmWS uses ws, the most common WebSocket library for node.js, as the client.
func TestWebSocketsWorkWithNpmWS(t *testing.T) {
	t.Parallel()
	node := program(t, "node", "nodejs")
	dir := npmInstall(t, "ws", t.TempDir())
	addrs, h := rooms(t, 2)
	b := serve(t, "--nodes", nodeList(addrs...))
	out, errs, code := command(t, time.Minute, dir, node, "client.mjs", "ws://"+b.addr)
	if code != 0 {
		t.Fatalf("node client.mjs: exit code %d, want 0\n%s%s", code, out, errs)
	}
	var found []finding
	if err := json.Unmarshal([]byte(out), &found); err != nil {
		t.Fatalf("parse the output of client.mjs: %v\n%s", err, out)
	}
	checkFindings(t, found, append([]string{"ping", "compressed"}, commonChecks...))
	checkClientClose(t, h)
}

// TestWebSocketsAndEventsWorkInABrowser opens a page through Roost in a real browser, and checks the page's report.
func TestWebSocketsAndEventsWorkInABrowser(t *testing.T) {
	t.Parallel()
	addrs, h := rooms(t, 2)
	b := serve(t, "--nodes", nodeList(addrs...))
	checkPageReport(t, browse(t, b.url("/page")), h)
}

// TestWebSocketsOverHTTP2WorkInABrowser uses TLS, so that the browser opens WebSockets on its HTTP/2 connection (RFC 8441).
func TestWebSocketsOverHTTP2WorkInABrowser(t *testing.T) {
	t.Parallel()
	addrs, h := rooms(t, 2)
	cert := newCA(t).issue(t, 7, "127.0.0.1")
	b := serveConfig(t, 1, fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0", via: roost, tls: { certificates: [ { cert: %q, key: %q } ] } } }
pools: { rooms: { nodes: [ %q, %q ] } }
admin: { listen: "ADMIN" }
`, cert.cert, cert.key, addrs[0], addrs[1]))
	checkPageReport(t, browse(t, "https://"+b.addr+"/page"), h)
	for len(h.sockets) > 0 {
		if s := <-h.sockets; !strings.HasPrefix(s.via, "2") {
			t.Errorf("WebSocket %s has Via %q, want HTTP/2", s.path, s.via)
		}
	}
}

func checkPageReport(t *testing.T, browser *child, h *roomEvents) {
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
		t.Fatalf("parse the page's report: %v\n%s", err, report)
	}
	checkFindings(t, found, append([]string{"events"}, commonChecks...))
	checkClientClose(t, h)
}

// TestWebSocketMessagesOfManySizesPassUnchanged echoes messages with sizes around those of buffers, without waiting for each reply.
func TestWebSocketMessagesOfManySizesPassUnchanged(t *testing.T) {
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
			t.Fatalf("echo of %d bytes has %d bytes, want the same length and content", n, len(data))
		}
	}
	if err := <-sent; err != nil {
		t.Error(err)
	}
	if err := conn.Close(websocket.StatusNormalClosure, "done"); err != nil {
		t.Errorf("close the WebSocket: %v", err)
	}
}
