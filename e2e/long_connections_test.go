package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// serveOwners starts a balancer whose pool has owners, and the nodes n1 and n2. Its access log goes to standard output.
func serveOwners(t *testing.T, listener, key, n1, n2 string) *balancer {
	return serveConfig(t, 1, fmt.Sprintf(`
listeners: { in: { address: "127.0.0.1:0", %s } }
routes: [ { key: %s } ]
pools: { fleet: { keeps: rooms, nodes: [ "n1=%s", "n2=%s" ] } }
log: { access: stdout }
admin: { listen: "ADMIN" }
`, listener, key, n1, n2))
}

func otherOfTwo(node string) string { return map[string]string{"n1": "n2", "n2": "n1"}[node] }

// closedLine is a long connection in the access log.
type closedLine struct {
	Key        string
	TS, End    time.Time
	ClientPort int    `json:"client_port"`
	ClosedBy   string `json:"closed_by"`
	MoveCause  string `json:"move_cause"`
}

// awaitClosed waits for a line of the access log that matches.
func (b *balancer) awaitClosed(t *testing.T, what string, match func(closedLine) bool) {
	t.Helper()
	b.stdout.await(t, 1, what, func(text string) bool {
		var line closedLine
		return json.Unmarshal([]byte(text), &line) == nil && line.End.After(line.TS) && match(line)
	})
}

func TestEventStreamsLeaveADrainingNode(t *testing.T) {
	t.Parallel()
	events := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		io.WriteString(w, "data: hello\n\n")
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	b := serveOwners(t, "debug_header: true", "path", newNode(t, events), newNode(t, events))
	watch := func(h2c bool) *http.Response {
		client := newClient(t, h2c)
		client.Timeout = patience
		res, err := client.Get(b.url("/room"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { res.Body.Close() })
		return res
	}
	streams := []*http.Response{watch(false), watch(true)}
	node := streams[0].Header.Get("Roost-Node")
	waittest.Until(t, func() string {
		if moves := b.status(t).Pools[0].Moves; moves.Connections != 2 {
			return fmt.Sprintf("the pool's moves = %+v, want 2 connections", moves)
		}
		return ""
	})

	b.must(t, "nodes", "drain", node, "--wait")
	for _, res := range streams {
		if body, err := io.ReadAll(res.Body); string(body) != "data: hello\n\n" || err != nil {
			t.Errorf("%s stream after the drain: body %q, error %v; want the first event and a clean end", res.Proto, body, err)
		}
	}
	if got := watch(false).Header.Get("Roost-Node"); got != otherOfTwo(node) {
		t.Errorf("after the drain, a new stream went to node %s, want %s", got, otherOfTwo(node))
	}
	b.awaitClosed(t, "a drained stream", func(l closedLine) bool { return l.ClosedBy == "roost" && l.MoveCause == "drain" })
}

func TestGRPCStreamsLeaveADrainingNode(t *testing.T) {
	t.Parallel()
	program := built(t, "grpc-watch", "..", "-modfile=tools/go.mod", "./e2e/testdata/grpc-watch")
	b := serveOwners(t, "debug_header: true", `"header:room"`, startGRPCServer(t, "n1").addr, startGRPCServer(t, "n2").addr)
	client := start(t, exec.Command(program, b.addr, "lobby"))
	var node string
	client.stdout.await(t, 2, "two streams", func(line string) bool {
		_, at, ok := strings.Cut(line, " at ")
		node = strings.Trim(at, "[]")
		return ok
	})
	b.must(t, "nodes", "drain", node, "--wait")
	client.stdout.await(t, 2, "both streams at the other node", func(line string) bool { return strings.Contains(line, otherOfTwo(node)) })
}

// greetingNode sends its name in a line to each client, and keeps the connection until the client closes it.
func greetingNode(t *testing.T, name string) string {
	ln := listenOn(t, "127.0.0.1:0")
	t.Cleanup(func() { ln.Close() })
	go func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			go func() {
				defer c.Close()
				fmt.Fprintln(c, name)
				io.Copy(io.Discard, c)
			}()
		}
	}()
	return ln.Addr().String()
}

// greeted is a client of a greetingNode.
type greeted struct {
	net.Conn
	node string
}

func dialGreeted(t *testing.T, b *balancer, line string) greeted {
	t.Helper()
	c, err := net.Dial("tcp", b.addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(patience))
	fmt.Fprintln(c, line)
	node, err := bufio.NewReader(c).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return greeted{c, strings.TrimSpace(node)}
}

func (g greeted) port() int { return g.LocalAddr().(*net.TCPAddr).Port }

func TestDevicesFollowAChangedLookUpFile(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "meters.csv")
	write := func(text string) {
		if err := os.WriteFile(file+".new", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(file+".new", file); err != nil {
			t.Fatal(err)
		}
	}
	write("m1,acme\nm2,globex\n")
	b := serveOwners(t, "protocol: tcp", fmt.Sprintf(`{ from: 'bytes_until:\n', look_up: %q }`, file), greetingNode(t, "n1"), greetingNode(t, "n2"))
	b.must(t, "keys", "pin", "acme", "n1")
	b.must(t, "keys", "pin", "globex", "n2")
	stays := dialGreeted(t, b, "m1")
	moves := dialGreeted(t, b, "m2")
	if stays.node != "n1" || moves.node != "n2" {
		t.Fatalf("the devices are on %s and %s, want n1 and n2", stays.node, moves.node)
	}

	write("m1,acme\nm2,acme\n")
	b.must(t, "reload")
	if _, err := io.ReadAll(moves); err != nil {
		t.Fatalf("read from the device whose key changed: %v, want the balancer to close the connection", err)
	}
	moves.Close()
	if again := dialGreeted(t, b, "m2"); again.node != "n1" {
		t.Errorf("the device whose key changed reconnected to %s, want n1", again.node)
	}
	b.awaitClosed(t, "the moved device", func(l closedLine) bool {
		return l.ClientPort == moves.port() && l.Key == "acme" && l.ClosedBy == "roost" && l.MoveCause == "key_changed"
	})
	stays.Close()
	b.awaitClosed(t, "the device that left", func(l closedLine) bool {
		return l.ClientPort == stays.port() && l.ClosedBy == "client" && l.MoveCause == ""
	})
}

func TestClientsWithoutAKeyLeaveADrainingNode(t *testing.T) {
	t.Parallel()
	b := serveOwners(t, "protocol: tcp", `'bytes_until:\n'`, greetingNode(t, "n1"), greetingNode(t, "n2"))
	c := dialGreeted(t, b, "")
	b.must(t, "nodes", "drain", c.node, "--wait")
	if _, err := io.ReadAll(c); err != nil {
		t.Errorf("read after the drain: %v, want the balancer to close the connection", err)
	}
	if again := dialGreeted(t, b, ""); again.node == c.node {
		t.Errorf("the client reconnected to the drained node %s, want the other node", again.node)
	}
	b.awaitClosed(t, "the drained client", func(l closedLine) bool { return l.Key == "" && l.MoveCause == "drain" })
}
