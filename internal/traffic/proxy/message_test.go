package proxy

import (
	"bytes"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/protocol/h1"
)

func FuzzFramesInEverySplit(f *testing.F) {
	f.Add([]byte("\x01\x81abcdx\x89\x82abcdhi\x80\xfe\x00\x05abcdhello\x88\x80abcd"), uint8(0), false)
	f.Add([]byte("\x82\x81\x00bcd\x10\x82\x80abcd\x82\xff\xff\x00\x00\x00\x00\x00\x00\x01abcdmore"), uint8(2), true)
	f.Fuzz(func(t *testing.T, in []byte, step uint8, mqtt bool) {
		whole := frameReader{mqtt: mqtt}
		pieces := frameReader{mqtt: mqtt}
		wantMessage, wantOut, wantUsed := whole.read(nil, nil, in)
		var message, out []byte
		var used, n int
		for end := 0; end < len(in); used += n {
			end = min(len(in), end+1+int(step))
			message, out, n = pieces.read(message, out, in[used:end])
		}
		if pieces != whole || used != wantUsed || !bytes.Equal(message, wantMessage) || !bytes.Equal(out, wantOut) || len(message)+len(out) > used {
			t.Errorf("reading in pieces gives state %+v, message %q, output %q; want %+v, %q, %q as in one piece", pieces, message, out, whole, wantMessage, wantOut)
		}
	})
}

func TestInvalidWebSocketClientFramesAreRejected(t *testing.T) {
	for _, in := range []string{"\x81\x00", "\xc1\x80", "\x83\x80", "\x80\x80", "\x09\x80", "\x89\xfe", "\x01\x80abcd\x81\x80"} {
		var r frameReader
		if r.read(nil, nil, []byte(in)); r.state != framesInvalid {
			t.Errorf("frameReader state after %q = %d, want framesInvalid", in, r.state)
		}
	}
}

func TestKeySearchCostIsBounded(t *testing.T) {
	for _, c := range []struct {
		size, piece int
		want        bool
	}{{4096, 1, true}, {core.MaxMessage, 256, true}, {5000, 1, false}} {
		cost := SearchCost(0)
		ok := true
		for n := 0; n < c.size && ok; n += c.piece {
			_, ok = cost.Add(n)
		}
		if ok != c.want {
			t.Errorf("SearchCost.Add for %d bytes in pieces of %d: allowed = %t, want %t", c.size, c.piece, ok, c.want)
		}
	}
}

func TestKeyFromFirstMessageAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	w := newWorld(t)
	w.snap.Listeners[0].Routes[0].Keys[0].Ops[0] = core.KeyOp{From: core.FromJSON, Name: "a"}
	head := lines("GET / HTTP/1.1", "Host: h", "Connection: upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13",
		"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Protocol: bearer, token", "Sec-WebSocket-Protocol: wamp.2.json")
	parse(t, h1.Request, head, &w.req)
	const text = `{"a":1}`
	var p Peek
	var message, out []byte
	frame := []byte("\x81\x87\x00\x00\x00\x00" + text)
	n := testing.AllocsPerRun(100, func() {
		w.x.Accept(w.snap, &w.peer, &w.req, head, noon, noon)
		w.x.StartPeek(&p)
		message, out = w.x.Unwrap(&p, message[:0], out[:0], frame, false, noon)
		w.x.FindMessageKey(&p, text, noon)
	})
	if n > 0 || string(message) != text || string(w.x.Key.Bytes) != "1" || w.x.Subprotocol != "wamp.2.json" {
		t.Errorf("got %v allocations, message %q, key %q, subprotocol %q; want 0, %q, 1, wamp.2.json", n, message, w.x.Key.Bytes, w.x.Subprotocol, text)
	}
	if sent := string(w.x.AppendRequest(nil)); !strings.Contains(sent, "bearer, token") {
		t.Errorf(`forwarded request = %q, want it to keep the credentials "bearer, token"`, sent)
	}
}
