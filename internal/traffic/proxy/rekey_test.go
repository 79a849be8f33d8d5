package proxy

import (
	"net/netip"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

func TestSetKeyKeepsTheValueAndTheRecord(t *testing.T) {
	w := newWorld(t)
	w.peer.Port = 4711
	w.snap.Listeners[0].Routes[0].Keys[0].Lookup = &core.Lookup{File: "a.csv", Groups: map[string]string{"/m1": "acme"}}
	w.request(lines("GET /m1 HTTP/1.1", "Host: h", "Connection: Upgrade", "Upgrade: websocket"))
	w.respond(lines("HTTP/1.1 101 Switching Protocols", "Connection: Upgrade", "Upgrade: websocket"))
	var tunnel Tunnel
	w.x.StartTunnel(&tunnel)
	if tunnel.Key() != "acme" {
		t.Errorf("Tunnel.Key() = %q, want acme", tunnel.Key())
	}
	for _, key := range []string{"a longer group", "/m1", "b"} {
		tunnel.SetKey(key)
		if _, value := tunnel.KeySource(); value != "/m1" || tunnel.Key() != key {
			t.Errorf("after SetKey(%q): key %q, source value %q; want the new key and /m1", key, tunnel.Key(), value)
		}
	}
	var r core.Record
	tunnel.Finish(&r, 0, 0, noon)
	if string(r.Key) != "b" || r.Host != "h" || r.Method != "GET" || r.Target != "/m1" || r.ClientPort != 4711 {
		t.Errorf("tunnel record = %+v, want key b, host h, GET /m1 and client port 4711", r)
	}
}

func TestKeyRuleFindsItsFileAfterAReload(t *testing.T) {
	file := &core.Lookup{File: "a.csv"}
	other := &core.Lookup{File: "b.csv"}
	url := &core.Lookup{URL: "http://registry.test/"}
	route := func(host, key string, lookup *core.Lookup) *core.Route {
		return &core.Route{Match: core.Match{Hosts: strings.Fields(host)}, Keys: []core.KeyProgram{{Text: key, Lookup: lookup}}}
	}
	for name, c := range map[string]struct {
		was, is *core.Route
		found   bool
	}{
		"same file":          {route("h", "path", file), route("h", "path", file), true},
		"other file":         {route("h", "path", file), route("h", "path", other), true},
		"file added":         {route("h", "path", nil), route("h", "path", file), true},
		"file removed":       {route("h", "path", file), route("h", "path", nil), true},
		"match edited":       {route("h", "path", file), route("i", "path", file), true},
		"replaced by a URL":  {route("h", "path", file), route("h", "path", url), false},
		"other key and file": {route("h", "path", file), route("h", "host", other), false},
	} {
		s := &core.Snapshot{Listeners: []core.ListenerView{{Routes: []*core.Route{c.is}}}}
		if got := (KeyRule{route: c.was, program: 1}).Current(s); (got == &c.is.Keys[0]) != c.found || (got != nil) != c.found {
			t.Errorf("%s: KeyRule.Current = %+v, want the new route's key found = %t", name, got, c.found)
		}
	}
}

func TestLookupInAFileAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	w := newWorld(t)
	w.snap.Listeners[0].Routes[0].Keys[0].Lookup = &core.Lookup{File: "a.csv", Groups: map[string]string{"/m1": "acme"}}
	text := lines("GET /m1 HTTP/1.1", "Host: h")
	w.request(text)
	if n := testing.AllocsPerRun(100, func() { w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon) }); n > 0 || string(w.x.Key.Bytes) != "acme" {
		t.Errorf("Accept with a lookup in a file: %v allocations and key %q, want 0 and acme", n, w.x.Key.Bytes)
	}
}

func TestForwardedClientHasNoPort(t *testing.T) {
	w := newWorld(t)
	w.peer.Port = 4711
	w.set().Trust = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	w.request(lines("GET / HTTP/1.1", "Host: h", "X-Forwarded-For: 203.0.113.9"))
	if r := w.x.Record; r.Client.String() != "203.0.113.9" || r.ClientPort != 0 {
		t.Errorf("Record has client %v and port %d, want 203.0.113.9 and 0", r.Client, r.ClientPort)
	}
}
