package e2e

import (
	"bufio"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

const relayConfig = `
cluster: relays
listeners:
  web: { address: "%[1]s:8080", debug_header: true }
  raw: { address: "%[1]s:8081", protocol: tcp }
routes:
  - { match: { listener: raw }, key: 'bytes_until:\n', pool: lines }
  - { match: { listener: web, path: "/fn/{name}" }, key: "{name}", pool: fn }
  - { match: { listener: web }, key: path, pool: rooms }
pools:
  rooms:
    keeps: rooms
    nodes: [ n1=10.77.0.4:80, n2=10.77.0.5:80, n3=10.77.0.6:80 ]
    health: { interval: 500ms, timeout: 300ms, slow_start: 0s }
    limits: { head_timeout: 1s, connect_timeout: 1s }
    retry: { on_timeout: true }
  fn:
    keeps: sessions
    new_keys: by_table
    nodes: [ n1=10.77.0.4:80, n2=10.77.0.5:80, n3=10.77.0.6:80 ]
    health: { interval: 500ms, timeout: 300ms, slow_start: 0s }
    limits: { head_timeout: 1s, connect_timeout: 1s }
    retry: { on_timeout: true }
  lines:
    keeps: rooms
    nodes: [ n1=10.77.0.4:90, n2=10.77.0.5:90, n3=10.77.0.6:90 ]
    health: { interval: 500ms, timeout: 300ms, slow_start: 0s }
    limits: { connect_timeout: 1s }
gossip: { listen: "%[1]s:7946", member: %[2]s, join: [ "10.77.0.1:7946", "10.77.0.2:7946" ], key: %[3]s }
store: memory
admin: { listen: off }
log: { access: %[4]s }
`

// serveOn starts a balancer on a host of a site.
func serveOn(t *testing.T, h *host, key string) *balancer {
	t.Helper()
	state := shortDir(t)
	file := filepath.Join(state, "roost.yaml")
	text := fmt.Sprintf(relayConfig, h.ip, h.name, key, filepath.Join(state, "access.log"))
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := h.command(roostBinary(t), "serve", "-c", file)
	cmd.Env = append(os.Environ(), "STATE_DIRECTORY="+state)
	b := &balancer{child: start(t, cmd), addr: h.ip + ":8080", state: state}
	b.stderr.await(t, 2, "msg=listening", listening.MatchString)
	return b
}

// startEchoHost starts a node that echoes requests and WebSocket messages on port 80, and lines on port 90. It adds its name to each.
func startEchoHost(t *testing.T, h *host) {
	serveNode(t, h.listen(t, 80), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") == "" {
			echo(h.name).ServeHTTP(w, r)
			return
		}
		conn, err := websocket.Accept(w, r, nil)
		if err != nil {
			return
		}
		defer conn.CloseNow()
		for {
			kind, data, err := conn.Read(r.Context())
			if err != nil || conn.Write(r.Context(), kind, append([]byte(h.name+" "), data...)) != nil {
				return
			}
		}
	}))
	ln := h.listen(t, 90)
	t.Cleanup(func() { ln.Close() })
	go func() { // ends with the listener
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() { // ends with the connection
				defer c.Close()
				for lines := bufio.NewScanner(c); lines.Scan(); {
					fmt.Fprintf(c, "%s %s\n", h.name, lines.Text())
				}
			}()
		}
	}()
}

// TestANodeThatIsOutOfReachIsReachedThroughAnotherBalancer cuts one of three balancers off from one of three nodes. That node owns
// its keys, so no other node may serve them.
func TestANodeThatIsOutOfReachIsReachedThroughAnotherBalancer(t *testing.T) {
	s := newSite(t, "lb1", "lb2", "lb3", "n1", "n2", "n3")
	secret := make([]byte, 32)
	rand.Read(secret)
	key := filepath.Join(t.TempDir(), "gossip.key")
	if err := os.WriteFile(key, []byte(base64.StdEncoding.EncodeToString(secret)), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"n1", "n2", "n3"} {
		startEchoHost(t, s.hosts[name])
	}
	var all []*balancer
	for _, name := range []string{"lb1", "lb2", "lb3"} {
		all = append(all, serveOn(t, s.hosts[name], key))
	}
	lb := all[0]
	status := func(b *balancer) (st core.Status) {
		if err := json.Unmarshal([]byte(b.must(t, "status", "-o", "json")), &st); err != nil {
			t.Fatal(err)
		}
		return st
	}
	waittest.Until(t, func() string {
		for _, b := range all {
			st := status(b)
			reachable := 0
			for _, m := range st.Members.Members {
				if m.Heard {
					reachable++
				}
			}
			if reachable != 3 || st.Members.Epoch != status(lb).Members.Epoch {
				return "the balancers are not one cluster: " + st.Members.Summary
			}
			for _, p := range st.Pools {
				for _, n := range p.Nodes {
					if n.Health != "healthy" {
						return fmt.Sprintf("node %s is %s, want well", n.ID, n.Health)
					}
				}
			}
		}
		return ""
	})

	client := &http.Client{Transport: &http.Transport{DialContext: s.hosts["lb1"].dial}, Timeout: patience}
	defer client.CloseIdleConnections()
	ask := func(path, body string) (node string) {
		t.Helper()
		began := time.Now()
		method := http.MethodPost
		if body == "" {
			method = http.MethodGet
		}
		req, _ := http.NewRequestWithContext(t.Context(), method, lb.url(path), strings.NewReader(body))
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		got, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != 200 || (body != "" && string(got) != body) {
			t.Errorf("%s %s after %v: status %d, body %.200q; want 200 and an echo of the request", method, path, time.Since(began), resp.StatusCode, got)
		}
		return resp.Header.Get("Node")
	}
	homes := map[string]string{}
	keyOfN1 := "" // a key of n1
	for i := range 30 {
		path := fmt.Sprintf("/room/%d", i)
		homes[path] = ask(path, "")
		if homes[path] == "n1" {
			keyOfN1 = path
		}
	}

	s.part("lb1", "n1")
	began := time.Now()
	for path, home := range homes { // the first request for n1 detects the partition
		if node := ask(path, ""); node != home {
			t.Errorf("after the cut, GET %s went to %s, want its owner %s", path, node, home)
		}
	}
	t.Logf("30 keys were served within %v of the cut", time.Since(began))
	waittest.Until(t, func() string {
		for _, p := range status(lb).Pools {
			if n := p.Nodes[0]; n.ID != "n1" || n.Via == "" {
				return fmt.Sprintf("pool %s: the first node is %s with Via %q, want n1 relayed through a peer", p.ID, n.ID, n.Via)
			}
		}
		return ""
	})
	big := strings.Repeat("0123456789abcdef", 1<<14)
	began = time.Now()
	for path, home := range homes {
		if node := ask(path, big); node != home {
			t.Errorf("after the cut, a large POST %s went to %s, want its owner %s", path, node, home)
		}
	}
	t.Logf("30 bodies of 256 KiB were echoed within %v", time.Since(began))

	// WebSockets and TCP connections are relayed in both directions.
	conn, _, err := websocket.Dial(t.Context(), "ws://"+lb.addr+keyOfN1, &websocket.DialOptions{HTTPClient: client})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.CloseNow()
	checkEcho := func(text string) {
		t.Helper()
		conn.Write(t.Context(), websocket.MessageText, []byte(text))
		if _, got, err := conn.Read(t.Context()); string(got) != "n1 "+text || err != nil {
			t.Errorf("WebSocket echo = %q, %v; want %q", got, err, "n1 "+text)
		}
	}
	checkEcho("hello")
	raw := map[string]int{}
	for i := range 12 {
		c, err := s.hosts["lb1"].dial(t.Context(), "tcp", strings.Replace(lb.addr, ":8080", ":8081", 1))
		if err != nil {
			t.Fatal(err)
		}
		c.SetDeadline(time.Now().Add(patience))
		fmt.Fprintf(c, "line %d\n", i)
		c.(*net.TCPConn).CloseWrite()
		got, err := io.ReadAll(c)
		if node, rest, _ := strings.Cut(string(got), " "); rest != fmt.Sprintf("line %d\n", i) || err != nil {
			t.Errorf("TCP echo = %q, %v; want a node's name and \"line %d\"", got, err, i)
		} else {
			raw[node]++
		}
		c.Close()
	}
	if raw["n1"] == 0 {
		t.Errorf("TCP connections by node = %v, want some on n1", raw)
	}

	// In a pool without owners, a key fails over to its next home. It is relayed only if no node is reachable.
	for i := range 10 {
		if node := ask(fmt.Sprintf("/fn/%d", i), ""); node == "n1" {
			t.Errorf("/fn/%d was relayed to n1, want a directly reachable node", i)
		}
	}
	s.part("lb1", "n2")
	s.part("lb1", "n3")
	waittest.Until(t, func() string {
		for _, p := range status(lb).Pools {
			for _, n := range p.Nodes {
				if n.Via == "" {
					return fmt.Sprintf("node %s of pool %s is not relayed yet", n.ID, p.ID)
				}
			}
		}
		return ""
	})
	for i := range 10 {
		ask(fmt.Sprintf("/fn/%d", i), "")
	}

	// roost explain and the access log name the relaying balancer.
	explain := func() (a api.Explanation) {
		if err := json.Unmarshal([]byte(lb.must(t, "explain", "-o", "json", "http://x"+keyOfN1)), &a); err != nil {
			t.Fatal(err)
		}
		return a
	}
	if a := explain(); a.Choice != "n1" || (a.Via != "lb2" && a.Via != "lb3") {
		t.Errorf("roost explain: node %s via %q, want n1 via lb2 or lb3", a.Choice, a.Via)
	}
	waittest.Until(t, func() string {
		log, _ := os.ReadFile(filepath.Join(lb.state, "access.log"))
		if !regexp.MustCompile(`"pool":"rooms","key":"[^"]*","node":"n1","via":"lb[23]"`).Match(log) {
			return "the access log has no request to n1 via lb2 or lb3"
		}
		return ""
	})

	// After the network heals, new requests go directly, and the relayed WebSocket stays open.
	s.heal()
	waittest.Until(t, func() string {
		if a := explain(); a.Choice != "n1" || a.Via != "" {
			return fmt.Sprintf("roost explain after healing: node %s via %q, want n1 without a relay", a.Choice, a.Via)
		}
		return ""
	})
	checkEcho("still here")
	for path, home := range homes {
		if node := ask(path, ""); node != home {
			t.Errorf("after healing, GET %s went to %s, want its owner %s", path, node, home)
		}
	}
	conn.CloseNow()
	client.CloseIdleConnections()
	began = time.Now()
	for _, b := range all[1:] { // lb1 may still have idle relayed connections through them
		if code := b.term(t); code != 0 {
			t.Errorf("relaying balancer after SIGTERM: exit code %d, want 0", code)
		}
	}
	t.Logf("lb2 and lb3 exited within %v", time.Since(began))
}
