package supervisor

import (
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/services/launch"
	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/waittest"
)

// pythonServer returns a server that responds with the client's address. listeners is a Python expression that calls listen.
func pythonServer(t *testing.T, listeners string) []string {
	return command(t, "python3", "-c", `import select, socket
def listen(host, only=False):
    s = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    if ":" in host: s.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, only)
    s.bind((host, 3000)); s.listen()
    return s
all = `+listeners+`
while True:
    for s in select.select(all, [], [])[0]:
        c, client = s.accept(); c.recv(4096)
        c.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + client[0].removeprefix("::ffff:").encode()); c.close()`)
}

func TestTheFirstClientKeepsItsAddress(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		listeners string
		families  []launch.Family
	}{
		"IPv4":                     {`[listen("")]`, []launch.Family{launch.IPv4}},
		"dual-stack":               {`[listen("::")]`, []launch.Family{launch.IPv6}},
		"both families":            {`[listen(""), listen("::", True)]`, []launch.Family{launch.IPv4, launch.IPv6Only}},
		"two addresses":            {`[listen("127.0.0.1"), listen("127.0.0.2")]`, []launch.Family{launch.IPv4}},
		"dual-stack after a trial": {`[listen("").close() or listen("::")]`, []launch.Family{launch.IPv6}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			h.apply(core.Service{Command: pythonServer(t, c.listeners), Listeners: []string{":0"}})
			address := "127.0.0.1" + h.address()
			for range 3 {
				if got, err := get("127.0.0.9", address, "/"); got != "127.0.0.9" {
					t.Fatalf("client address seen by the program = %q, %v; want 127.0.0.9", got, err)
				}
			}
			h.untilLogged("shop: started by a connection from 127.0.0.9:")
			waittest.For(t, "the program's families are recorded", func() bool { return slices.Equal(loadTraits(h.o.State, "shop").Families, c.families) })
		})
	}
}

// ends is a net.Conn that implements only RemoteAddr and LocalAddr.
type ends struct {
	net.Conn
	client, local string
}

func (e ends) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(e.client))
}
func (e ends) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(e.local)) }

func TestOnlyLocalClientsAreForwarded(t *testing.T) {
	for _, c := range []struct{ client, local, target, source string }{
		{"127.0.0.9:1", "127.0.0.1:80", "127.0.0.1:80", "127.0.0.9"},
		{"[::ffff:127.0.0.9]:1", "[::ffff:127.0.0.1]:80", "127.0.0.1:80", "127.0.0.9"},
		{"[::1]:1", "[::1]:80", "127.0.0.1:80", "127.0.0.1"},
		{"192.0.2.1:1", "192.0.2.1:80", "127.0.0.1:80", "192.0.2.1"},
		{"192.0.2.1:1", "127.0.0.1:80", "127.0.0.1:80", "192.0.2.1"},
		{"192.0.2.2:1", "192.0.2.1:80", "127.0.0.1:80", ""},
		{"192.0.2.2:1", "192.0.2.1:80", "192.0.2.1:80", ""},
		{"[2001:db8::1]:1", "[2001:db8::1]:80", "127.0.0.1:80", ""},
		{"127.0.0.1:1", "127.0.0.1:80", "", ""},
	} {
		got := ""
		if source, ok := SourceFor(ends{client: c.client, local: c.local}, c.target); ok {
			got = source.String()
		}
		if got != c.source {
			t.Errorf("SourceFor(client %s, local %s, target %q) = %q, want %q", c.client, c.local, c.target, got, c.source)
		}
	}
}

func TestNodeClusterStartsBehindAScript(t *testing.T) {
	t.Parallel()
	command(t, "node")
	dir := t.TempDir()
	write(t, filepath.Join(dir, "server.js"), `const cluster = require("cluster"); if (cluster.isPrimary) cluster.fork(); else { `+nodeScript+` }`)
	h := newHost(t)
	h.apply(core.Service{Command: []string{"sh", "-c", "exec node server.js"}, Dir: dir})
	for _, starts := range []int{2, 3} { // only the first start is repeated
		requestConcurrently(t, 3, h.address())
		if err := h.Stop(t.Context(), "shop"); err != nil {
			t.Fatal(err)
		}
		if s := h.until("stopped", func(s protocol.Status) bool { return s.State == "stopped" && s.Starts >= starts }); s.Starts != starts || s.Problem != "" {
			t.Errorf("status after Stop = %+v, want %d starts and no problem", s, starts)
		}
	}
}

func TestAServerWithAWatchdogIsNotFrozen(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write(t, filepath.Join(dir, "shop.py"), "def app(_, start):\n    start('200 OK', [])\n    return []\n")
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "gunicorn", "-b", ":3000", "shop:app"), Dir: dir, Freeze: 100 * time.Millisecond})
	requestConcurrently(t, 1, h.address())
	h.untilLogged("shop: cannot be frozen: gunicorn kills workers")
}

func TestStatusNamesTheClientThatKeepsAServiceUp(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: goServer(), Stop: 200 * time.Millisecond})
	c, err := net.Dial("tcp", h.address())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := requestOn(c, false); err != nil {
		t.Fatal(err)
	}
	reason := "a connection from " + c.LocalAddr().String() + " is open"
	h.untilLogged("shop: not stopping: " + reason)
	if all, err := h.Status(t.Context()); err != nil || all[0].KeptUpBy != reason || !strings.HasPrefix(all[0].WokenBy, "127.0.0.1:") {
		t.Errorf("Status() = %+v, %v; want KeptUpBy %q and WokenBy on 127.0.0.1", all, err, reason)
	}
}
