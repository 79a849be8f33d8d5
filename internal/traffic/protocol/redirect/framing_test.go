package redirect

import (
	"slices"
	"strings"
	"testing"

	"roost/internal/testkit/budgettest"
)

const (
	connect31  = "\x10\x0f\x00\x06MQIsdp\x03\x02\x00\x3c\x00\x01a"
	connect311 = "\x10\x0d\x00\x04MQTT\x04\x02\x00\x3c\x00\x01a"
	connect5   = "\x10\x0e\x00\x04MQTT\x05\x02\x00\x3c\x00\x00\x01a"
	connack5   = "\x20\x03\x00\x00\x00"
	ping       = "\xc0\x00"
	hello      = "\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58" // RFC 6455, 5.7
)

func masked(first byte, payload string) string {
	b := []byte{first, 0x80 | byte(len(payload)), 11, 22, 33, 44}
	for i := range len(payload) {
		b = append(b, payload[i]^b[2+i%4])
	}
	return string(b)
}

func after(p Protocol, client, node string) Protocol {
	f := Framing{Protocol: p}
	f.Scan(Client, []byte(client))
	f.Scan(Node, []byte(node))
	return f.Protocol
}

func TestFramingFindsMessageBoundaries(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	x := func(n int) string { return strings.Repeat("\n", n) }
	for i, c := range []struct {
		start    Protocol
		side     Side
		name     string
		messages []string
	}{
		{Protocol{}, Client, "mqtt3", []string{connect31, ping}},
		{Protocol{}, Client, "mqtt3", []string{connect311, "\x30\x80\x01" + x(128), ping}},
		{after(Protocol{}, connect5, ""), Node, "mqtt5", []string{connack5, "\x30\x80\x80\x01" + x(16384), "\xd0\x00"}},
		{Protocol{}, Node, "tcp", []string{"220 hi\r\n", "\n", "a\x00b\n"}},
		{WebSocket(), Client, "websocket", []string{hello, masked(0x81, ""), masked(0x01, "a") + masked(0x89, "p") + masked(0x80, "b")}},
		{WebSocket(), Node, "websocket", []string{"\x82\x7e\x01\x00" + x(256), "\x82\x7f\x00\x00\x00\x00\x00\x01\x00\x00" + x(65536), "\x8a\x00"}},
		{WebSocket(), Client, "mqtt5+websocket", []string{masked(0x82, connect5[:1]) + masked(0x89, "p") + masked(0x82, connect5[1:]),
			masked(0x82, ping+"\xc0") + masked(0x82, "\x00")}},
		{WebSocket(), Client, "websocket", []string{masked(0x82, connect5), masked(0xc2, "\x30\x7f compressed")}},
	} {
		var all []byte
		var want, got []int
		for _, m := range c.messages {
			all = append(all, m...)
			want = append(want, len(all))
		}
		f := Framing{Protocol: c.start}
		for at := range all {
			if f.Scan(c.side, all[at:at+1]) > 0 {
				got = append(got, at+1)
			}
		}
		if !slices.Equal(got, want) || f.String() != c.name || f.Partial != (Partial{}) {
			t.Errorf("case %d: protocol %v, message ends %v, partial state %+v; want %s, %v and none", i, f, got, f.Partial, c.name, want)
		}
		allocs := testing.AllocsPerRun(10, func() {
			f = Framing{Protocol: c.start}
			if end := f.Scan(c.side, all[:len(all)-1]); end != want[len(want)-2] || f.Between(c.side) {
				t.Errorf("case %d: Scan without the last byte = %d, Between = %t; want %d, false", i, end, f.Between(c.side), want[len(want)-2])
			}
		})
		if allocs > 0 {
			t.Errorf("case %d: Scan: %v allocations, want 0", i, allocs)
		}
	}
}

func TestUnknownProtocolIsTreatedAsOpaque(t *testing.T) {
	for _, first := range []string{"\x16\x03\x01\n", "\x10\x00", "\x10\x20\x00\x04MQTX", "\x10\x02\x00\x04", connect5 + "\x30\xff\xff\xff\xff"} {
		var f Framing
		if f.Scan(Client, []byte(first)); f.Follows(Client) || f.Framed(Client) || !f.Introduced() {
			t.Errorf("after Scan(%q): Follows = %t, Framed = %t, Introduced = %t; want false, false, true", first, f.Follows(Client), f.Framed(Client), f.Introduced())
		}
	}
}

func FuzzScanIsTheSameForEverySplit(f *testing.F) {
	f.Add([]byte(connect5+ping), []byte(connack5), false, uint8(0))
	f.Add([]byte("a\nb"), []byte("\x00\n"), false, uint8(1))
	f.Add([]byte(masked(0x82, connect5)+hello), []byte("\x82\x05"+connack5+"\x88\x00"), true, uint8(2))
	f.Fuzz(func(t *testing.T, client, node []byte, webSocket bool, size uint8) {
		var whole Framing
		if webSocket {
			whole.Protocol = WebSocket()
		}
		split := whole
		for s, b := range [][]byte{client, node} {
			at := 0
			last := 0
			for piece := range slices.Chunk(b, int(size)+1) {
				if end := split.Scan(Side(s), piece); end > 0 {
					last = at + end
				}
				at += len(piece)
			}
			if end := whole.Scan(Side(s), b); end != last || whole != split || len(unframe(b)) > len(b) {
				t.Fatalf("Scan in pieces = %d with state %#v, want %d with %#v as in one piece, and unframe no longer than its input", last, split, end, whole)
			}
		}
	})
}
