package proxy

import (
	"errors"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
	"unsafe"

	"roost/internal/core"
	"roost/internal/format/proxyproto"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/route"
)

// clientHello is a TLS ClientHello with the server name a.example.
const clientHello = "\x16\x03\x01\x00\x41\x01\x00\x00\x3d\x03\x03" + "rrrrrrrrrrrrrrrrrrrrrrrrrrrrrrrr" + "\x00\x00\x02\x13\x01\x01\x00" +
	"\x00\x12\x00\x00\x00\x0e\x00\x0c\x00\x00\x09a.example"

// raw turns the world's listener into a TCP listener, with one route for the given host and keys.
func (w *world) raw(host string, keys ...string) *world {
	w.t.Helper()
	rt := &core.Route{Name: "r", PoolID: "p", Match: core.Match{Hosts: strings.Fields(host)}, OnMissing: core.MissingReject}
	for _, text := range keys {
		k, err := route.ParseKey(text, route.Scope{})
		if err != nil {
			w.t.Fatal(err)
		}
		rt.Keys = append(rt.Keys, k)
	}
	l := &w.snap.Listeners[0]
	l.Settings.Protocol, l.Routes, l.NeedsSNI = core.ServesTCP, []*core.Route{rt}, route.NeedsHello(rt)
	return w
}

// stream accepts a TCP session whose first bytes are enough to route it.
func (w *world) stream(first string) *TCPSession {
	w.t.Helper()
	x := &TCPSession{}
	if o, r := x.Accept(w.snap, &w.peer, first, false, noon, noon); o != Ready {
		w.t.Fatalf("Accept(%q) = %v, %+v; want Ready", first, o, r)
	}
	return x
}

func TestTCPSessionWaitsOnlyForBytesItsRouteNeeds(t *testing.T) {
	for _, c := range []struct {
		host  string
		keys  []string
		first string
		need  int // number of bytes needed for a result
		key   string
		code  string // reply code, if the session is rejected
	}{
		{"", []string{"client_ip"}, clientHello, 0, "192.0.2.7", ""},
		{"", []string{"sni"}, clientHello, len(clientHello), "a.example", ""},
		{"*.example", []string{"client_ip"}, clientHello, len(clientHello), "192.0.2.7", ""},
		{"*.org", []string{"client_ip"}, clientHello, len(clientHello), "", "no_route"},
		{"", []string{"sni"}, "SSH-2.0", 1, "", "key_missing"},
		{"", []string{"sni", "client_ip"}, "SSH-2.0", 1, "192.0.2.7", ""},
		{"", []string{"sni"}, "\x16\x03\x09", 3, "", "key_missing"},
		{"", []string{"sni"}, "\x16\x03\x01\x00\x00", 5, "", "tls_hello_invalid"},
		{"", []string{"bytes[2:4]"}, "abcdef", 4, "cd", ""},
		{"", []string{"bytes_until:;"}, "ab;cd", 3, "ab", ""},
		{"", []string{"bytes_until:;", "client_ip"}, strings.Repeat("x", 5000), core.MaxFirst, "192.0.2.7", ""},
		{"", []string{"client_ip", "bytes[0:4]"}, "abcdef", 0, "192.0.2.7", ""},
		{"", []string{"proxy_tlv:authority", "bytes[0:4]"}, "abcdef", 4, "abcd", ""},
		{"", []string{"sni", "bytes[0:4]"}, clientHello, len(clientHello), "a.example", ""},
	} {
		w := newWorld(t).raw(c.host, c.keys...)
		for n := range len(c.first) + 1 {
			var x TCPSession
			o, r := x.Accept(w.snap, &w.peer, c.first[:n], false, noon, noon)
			want := Ready
			if n < c.need {
				want = NeedMore
			} else if c.code != "" {
				want = Reject
			}
			if o != want || (o == Reject && r.Code != c.code) || (o == Ready && string(x.Key.Bytes) != c.key) {
				t.Fatalf("host %q, keys %v: Accept of %d bytes of %q = %v, %+v, key %q; want %v (finally code %q, key %q)", c.host, c.keys, n, c.first, o, r, x.Key.Bytes, want, c.code, c.key)
			}
			if o == NeedMore && n >= MaxPeek {
				t.Fatalf("Accept of %d bytes = NeedMore, want a result by MaxPeek = %d", n, MaxPeek)
			}
			if o, _ := x.Accept(w.snap, &w.peer, c.first[:n], true, noon, noon); o == NeedMore {
				t.Fatalf("Accept of %d bytes of %q at EOF = NeedMore, want a result", n, c.first)
			}
		}
	}
	w := newWorld(t).raw("", "sni")
	w.peer.TLS = true
	w.peer.SNI = "b.example"
	if x := w.stream(""); string(x.Key.Bytes) != "b.example" || x.Record.Host != "b.example" {
		t.Errorf("with terminated TLS: key %q, Record.Host %q; want b.example for both", x.Key.Bytes, x.Record.Host)
	}
}

func TestTCPSessionIsRetriedOnlyIfNothingWasSent(t *testing.T) {
	for _, c := range []struct {
		stage core.Stage
		fault core.Fault
		sent  bool
		want  core.Step
		code  string
	}{
		{core.StageDone, core.NoFault, true, core.StepDone, ""},
		{core.StageConnect, core.FaultRefused, false, core.StepRetry, ""},
		{core.StageConnect, core.FaultConnect, false, core.StepRetry, ""},
		{core.StageSend, core.FaultReset, false, core.StepRetry, ""},
		{core.StageSend, core.FaultReset, true, core.StepFail, "node_reset"},
		{core.StageConnect, core.FaultLocal, false, core.StepFail, "out_of_resources"},
		{core.StageConnect, core.FaultClientGone, false, core.StepFail, "client_gone"},
	} {
		w := newWorld(t).raw("", "client_ip")
		x := w.stream("")
		if r := x.Choose(1, noon); r != core.NoObstacle {
			t.Fatalf("Choose refused with %v, want a node", r)
		}
		x.Sent = c.sent
		if got := x.End(c.stage, c.fault, errors.New("why"), noon+5); got != c.want {
			t.Errorf("End for %+v = %v, want %v", c, got, c.want)
		}
		live := w.snap.Pools[0].Nodes[0].Live
		if live.InFlight.Load() != 0 || (c.fault == core.NoFault && (live.Requests.Load() != 1 || live.Nanos.Load() != 5 || live.Broken.Load() != 0)) {
			t.Errorf("%+v: node has InFlight %d, Requests %d, Nanos %d, Broken %d; want 0 in flight and, without a fault, 1, 5, 0", c, live.InFlight.Load(), live.Requests.Load(), live.Nanos.Load(), live.Broken.Load())
		}
		if c.want == core.StepFail {
			if r := x.Finish(x.Failed(), noon+9); r.Reason != c.code || !r.Aborted || r.Nanos != 9 || r.Cause != "why" || r.Proto != "TCP" {
				t.Errorf("%+v: record = %+v, want an aborted TCP session of 9 ns with reason %s and the error as its cause", c, r, c.code)
			}
		}
		if c.want == core.StepRetry { // there is no other node, so the reply must report the fault rather than the empty pool
			if r := x.Refused(x.Choose(1, noon)); r != faultReply(c.fault) {
				t.Errorf("%+v: reply after the retry was refused = %+v, want %+v", c, r, faultReply(c.fault))
			}
		}
	}
}

func TestTunnelIsSmallAndKeepsTCPSessionRecord(t *testing.T) {
	if n := unsafe.Sizeof(Tunnel{}); n > 104 {
		t.Errorf("Sizeof(Tunnel) = %d bytes, want at most 104", n)
	}
	w := newWorld(t).raw("", "sni")
	x := w.stream(clientHello)
	x.Choose(1, noon)
	x.End(core.StageDone, core.NoFault, nil, noon+3_000)
	x.Record.Left = core.LeftNode{Node: "n0", Status: 522, Fault: core.FaultReset} // the low byte of 522 is a line break
	want := x.Record
	want.BytesIn = 10
	want.BytesOut = 20
	want.Nanos = 50_000
	var relay Tunnel
	x.StartTunnel(&relay)
	live := relay.Live
	if live.Conns.Load() != 1 || live.InFlight.Load() != 0 {
		t.Errorf("after StartTunnel: Conns = %d, InFlight = %d; want 1, 0", live.Conns.Load(), live.InFlight.Load())
	}
	x.Accept(w.snap, &w.peer, "", true, noon, noon) // reuse the session, which the tunnel must not depend on
	var got core.Record
	relay.Finish(&got, 10, 20, noon+50_000)
	if !reflect.DeepEqual(got, want) || live.Conns.Load() != 0 || relay != (Tunnel{}) {
		t.Errorf("after Finish: Conns = %d, tunnel %+v; want 0 and a zero tunnel; record:\n%+v\nwant\n%+v", live.Conns.Load(), relay, got, want)
	}
}

func TestATunnelOfAnUpgradeHasTheRecordOfItsExchange(t *testing.T) {
	w := newWorld(t)
	w.request(lines("GET /chat HTTP/1.1", "Host: h", "Connection: Upgrade", "Upgrade: websocket"))
	if turn, _ := w.respond(lines("HTTP/1.1 101 Switching Protocols", "Connection: Upgrade", "Upgrade: websocket")); turn != Switch {
		t.Fatalf("HandleResponse of a 101 = %v, want Switch", turn)
	}
	var relay Tunnel
	w.x.StartTunnel(&relay)
	want := *w.x.Finish(noon + 50_000)
	want.BytesIn = 10
	want.BytesOut = 20
	var got core.Record
	relay.Finish(&got, 10, 20, noon+50_000)
	if !reflect.DeepEqual(got, want) || !got.Upgraded || got.Status != 101 || got.Method != "GET" || got.Target != "/chat" {
		t.Errorf("tunnel record:\n%+v\nwant the record of the upgraded GET /chat with status 101:\n%+v", got, want)
	}
}

func TestTCPSessionAllocatesOnlyRecordStrings(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	w := newWorld(t).raw("", "sni")
	var x TCPSession
	var relay Tunnel
	var rec core.Record
	buf := make([]byte, 0, 256)
	w.snap.Pools[0].Settings.SendProxy = 1
	x.Accept(w.snap, &w.peer, clientHello, false, noon, noon)
	if n := testing.AllocsPerRun(200, func() {
		x.Accept(w.snap, &w.peer, clientHello, false, noon, noon)
		x.Choose(1, noon)
		buf = x.AppendProxy(buf[:0], netip.AddrPort{})
		x.End(core.StageDone, core.NoFault, nil, noon)
		x.StartTunnel(&relay)
		relay.Finish(&rec, 1, 1, noon)
	}); n > 2 { // the tunnel's copy of the record's strings, and the key of the final record
		t.Errorf("TCP session: %v allocations, want at most 2", n)
	}
}

func TestPROXYHeaderParsingIgnoresInputSplits(t *testing.T) {
	in := proxyproto.Header{Src: netip.MustParseAddrPort("198.51.100.9:4242"), Dst: netip.MustParseAddrPort("203.0.113.1:443"), TLVs: "\x05\x00\x02id"}
	trusted := &core.ListenerSettings{ProxyProtocol: true, Trust: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}}
	from := Peer{Addr: netip.MustParseAddr("192.0.2.7"), Port: 99}
	reported := Peer{Addr: in.Src.Addr(), Port: 4242, To: in.Dst, TLVs: string(in.TLVs)}
	v1 := reported
	v2 := reported
	v1.TLVs = ""
	for _, c := range []struct {
		set  *core.ListenerSettings
		from Peer
		b    string
		want Peer
		code string
	}{
		{trusted, from, string(proxyproto.AppendV2(nil, &in)), v2, ""},
		{trusted, from, string(proxyproto.AppendV1(nil, &in)), v1, ""},
		{trusted, from, string(proxyproto.AppendV2(nil, &proxyproto.Header{Local: true})), from, ""},
		{trusted, from, "PROXY UNKNOWN\r\n", from, ""},
		{trusted, Peer{}, string(proxyproto.AppendV1(nil, &in)), v1, ""}, // over a Unix socket
		{trusted, from, "GET / HTTP/1.1\r\n", from, "proxy_invalid"},
		{trusted, Peer{Addr: in.Src.Addr()}, string(proxyproto.AppendV1(nil, &in)), Peer{Addr: in.Src.Addr()}, "proxy_untrusted"},
		{&core.ListenerSettings{}, from, "GET / HTTP/1.1\r\n", from, ""},
	} {
		for n := range len(c.b) + 1 {
			p := c.from
			used, o, r := p.ReadProxyHeader(c.set, c.b[:n], false)
			switch {
			case o == NeedMore && n < len(c.b):
				if p != c.from {
					t.Fatalf("ReadProxyHeader of %d bytes of %q changed the peer to %+v, want %+v until the header is complete", n, c.b, p, c.from)
				}
				if _, o, r := p.ReadProxyHeader(c.set, c.b[:n], true); o != Reject || r.Code != "proxy_invalid" {
					t.Fatalf("ReadProxyHeader of %d bytes of %q at EOF = %v, %+v; want Reject with proxy_invalid", n, c.b, o, r)
				}
			case o == Reject && r.Code == c.code && c.code != "":
			case o != Ready || c.code != "" || p != c.want || (c.set.ProxyProtocol && used != len(c.b)):
				t.Fatalf("ReadProxyHeader of %d bytes of %q = %d, %v, %+v with peer %+v; want reply code %q, or the whole header used and peer %+v", n, c.b, used, o, r, p, c.code, c.want)
			}
		}
	}
}

func TestNodeReceivesClientTLSDetails(t *testing.T) {
	w := newWorld(t).raw("", "sni")
	w.snap.Pools[0].Settings.SendProxy = 2
	w.peer.Port = 4242
	local := netip.MustParseAddrPort("203.0.113.1:443")
	headerFor := func(first string) proxyproto.Header {
		var h proxyproto.Header
		x := w.stream(first)
		b := x.AppendProxy(nil, local)
		if whole, err := proxyproto.Parse(string(b), &h); !whole || err != nil {
			t.Fatalf("proxyproto.Parse(%q) = %v, %v; want true, nil", b, whole, err)
		}
		return h
	}
	h := headerFor(clientHello)
	name, _ := h.TLVs.Find(proxyproto.TypeAuthority)
	if _, ssl := h.TLVs.Find(proxyproto.TypeSSL); name != "a.example" || ssl || h.Src.String() != "192.0.2.7:4242" || h.Dst != local {
		t.Errorf("PROXY header with TLS passthrough = %+v, want authority a.example, no SSL TLV, and 192.0.2.7:4242 to %v", h, local)
	}
	w.peer.TLS = true
	w.peer.SNI = "b.example"
	w.peer.ALPN = "mqtt"
	w.peer.Version = 0x0304
	w.peer.Cert = &core.CertNames{CommonName: "device-7"}
	w.peer.To = netip.MustParseAddrPort("198.51.100.1:8883")
	h = headerFor("")
	name, _ = h.TLVs.Find(proxyproto.TypeAuthority)
	alpn, _ := h.TLVs.Find(proxyproto.TypeALPN)
	cn, _ := h.TLVs.Find(proxyproto.SSLCommonName)
	if name != "b.example" || alpn != "mqtt" || cn != "device-7" || h.Dst != w.peer.To {
		t.Errorf("PROXY header with terminated TLS = %+v, want authority b.example, ALPN mqtt, common name device-7 and destination %v", h, w.peer.To)
	}
	w.peer.Cert = &core.CertNames{DNS: []string{"device-7.example"}}
	h = headerFor("")
	if ssl, _ := h.TLVs.Find(proxyproto.TypeSSL); ssl != "\x07\x00\x00\x00\x00\x21\x00\x07TLSv1.3" {
		t.Errorf("SSL TLV for a certificate without a common name = %q, want only the flags and the version TLSv1.3", ssl)
	}
}

func BenchmarkStream(b *testing.B) {
	w := newWorld(b).raw("*.example", "sni")
	var x TCPSession
	var relay Tunnel
	var rec core.Record
	b.ReportAllocs()
	for b.Loop() {
		x.Accept(w.snap, &w.peer, clientHello, false, noon, noon)
		x.Choose(1, noon)
		x.End(core.StageDone, core.NoFault, nil, noon)
		x.StartTunnel(&relay)
		relay.Finish(&rec, 1, 1, noon)
	}
}

func TestTCPSessionDoesNotWaitForItsHome(t *testing.T) {
	w := newWorld(t).raw("", "client_ip")
	p := &w.snap.Pools[0]
	p.Table.Roster = append(p.Table.Roster, core.RosterNode{ID: "n2", Weight: core.WeightOne})
	p.Nodes = append(p.Nodes, core.NodeView{ID: "n2", Addr: "10.0.0.2:80", EffectiveWeight: core.WeightOne, Live: &core.Live{}})
	p.Seal()
	p.Settings.MaxInFlight = 1
	p.Settings.QueueLen = 8
	p.Settings.QueueTimeout = time.Minute
	p.Live.AwayTime.Store(int64(time.Second))
	w.stream("").Choose(1, noon)
	if r := w.stream("").Choose(1, noon); r != core.NoObstacle {
		t.Errorf("Choose refused with %v while another node is idle, want that node", r)
	}
}
