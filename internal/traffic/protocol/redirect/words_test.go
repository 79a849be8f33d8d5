package redirect

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"

	"roost/internal/core"
)

func notice() *Notice {
	return &Notice{Key: "acme", To: Target{"b2", "b", 1, "b:1"}, Balancer: "lb:2"}
}

func TestRedirectMessageOfEachProtocol(t *testing.T) {
	const reference, closed = "\x9c\x0b\x1c\x00\x08b:1 lb:2", "\x88\x02\x03\xf4"
	for i, c := range []struct {
		p          Protocol
		start      bool
		text, want string
	}{
		{after(Protocol{}, connect5, connack5), false, "", "\xe0\x0d" + reference},
		{after(Protocol{}, connect5, ""), true, "", "\x20\x0e\x00" + reference},
		{after(Protocol{}, connect5, ""), false, "", ""},
		{after(Protocol{}, connect311, ""), true, "", ""},
		{after(Protocol{}, connect311, "\x20\x02\x00\x00"), false, "", ""},
		{after(WebSocket(), masked(0x82, connect5), "\x82\x05"+connack5), false, "", "\x82\x0f\xe0\x0d" + reference + closed},
		{after(WebSocket(), masked(0x82, connect311), ""), true, "", closed},
		{WebSocket(), false, "", "\x88\x0a\x03\xf4b:1 lb:2"},
		{after(WebSocket(), "", "\x88\x00"), false, "", ""},
		{WebSocket(), false, "{key}", "\x81\x04acme" + closed},
		{WebSocket(), false, "\xff", "\x82\x01\xff" + closed},
		{WebSocket(), false, strings.Repeat("a", 126), "\x81\x7e\x00\x7e" + strings.Repeat("a", 126) + closed},
		{Protocol{}, false, "{{node.name}} {node.host} {node.port} {node.address} {balancer} {x}\n", "{b2} b 1 b:1 lb:2 {x}\n"},
	} {
		n := notice()
		n.AtStart = c.start
		if got, ok := n.Bytes(c.p, c.text); string(got) != c.want || ok != (c.want != "" && c.want != closed) {
			t.Errorf("case %d: Notice.Bytes = %q, %v; want %q, %v", i, got, ok, c.want, c.want != "" && c.want != closed)
		}
	}
}

func TestCloseFrameNeverTruncatesAddresses(t *testing.T) {
	for size, want := range map[int]int{118: 123, 119: 119, 123: 123, 124: 0} {
		n := notice()
		n.To.Address = strings.Repeat("a", size)
		if got, _ := n.Bytes(WebSocket(), ""); len(got) != 4+want {
			t.Errorf("close frame for an address of %d bytes = %q, want a reason of %d bytes", size, got, want)
		}
	}
}

func TestTargetOfUsesPublicHostAndNamedPort(t *testing.T) {
	for _, c := range [][4]string{ // address, public host, port, target
		{"10.0.0.1:80", "", "", "10.0.0.1:80"}, {"[fd00::1]:80", "", "mqtt", "[fd00::1]:1883"}, {"10.0.0.1:80", "b.test", "mqtt", "b.test:1883"},
		{"10.0.0.1:80", "fd00::2", "", "[fd00::2]:80"}, {"10.0.0.1:80", "", "other", ""}, {"unix:/a:1", "b", "", ""}, {"a:1", "b\r\nc", "", ""},
	} {
		ports := core.PortsOf(&core.Node{Addr: c[0], Public: c[1]}, map[string]uint16{"mqtt": 1883})
		if to, ok := TargetOf(&core.NodeView{Addr: c[0], Ports: ports}, c[2]); ok != (c[3] != "") || (ok && to.Address != c[3]) {
			t.Errorf("TargetOf(address %q, public host %q, port %q) = %+v, %v; want the address %q (empty means none)", c[0], c[1], c[2], to, ok, c[3])
		}
	}
}

func TestCallbackRequestHasUnframedFirstMessage(t *testing.T) {
	const want = `{"when":"move","protocol":"websocket","pool":"p","key":"acme","first_bytes":"SGVsbG8=","from":"b1",` +
		`"targets":[{"name":"b2","host":"b","port":1,"address":"b:1"}],"balancer":"lb:2"}`
	if got := notice().Question(WebSocket(), "p", "b1", []byte(hello)); string(got) != want {
		t.Errorf("callback request = %s, want %s", got, want)
	}
}

func FuzzAKeyStaysOneWord(f *testing.F) {
	f.Add("a\r\nMOVED b 1")
	f.Add("\",\"to\":\"{balancer}\\\xff%41")
	f.Fuzz(func(t *testing.T, key string) {
		var got string
		text := (&Notice{Key: key}).fill(`"{key}"`)
		err := json.Unmarshal(text, &got)
		if back, _ := url.QueryUnescape(got); err != nil || back != key || strings.ContainsAny(got, " \r\n'<&") {
			t.Errorf("key %q was filled in as %q (JSON error %v), want one URL-escaped word that decodes to the key", key, text, err)
		}
	})
}
