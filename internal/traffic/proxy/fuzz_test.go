package proxy

import (
	"bytes"
	"errors"
	"math"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
)

// FuzzRequest checks that an accepted head is forwarded with the same meaning and without hop-by-hop fields, and that a
// second hop does not change it.
func FuzzRequest(f *testing.F) {
	f.Fuzz(func(t *testing.T, head []byte) {
		w := newWorld(t)
		w.set().Via = ""
		w.set().Forwarded = core.ForwardOff
		var p h1.Parser
		if done, err := p.Parse(head, &w.req); !done || err != nil {
			return
		}
		text := string(head)
		if _, ok := w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon); !ok {
			return
		}
		w.x.Choose(1, noon)
		out := string(w.x.AppendRequest(nil))
		var again h1.Head
		p.Reset(h1.Request)
		done, err := p.Parse([]byte(out), &again)
		if !done || err != nil || again.Size != len(out) {
			t.Fatalf("Parse of the forwarded request %q = %v, %v; want exactly one valid head", out, done, err)
		}
		if again.MethodName.In(out) != w.req.MethodName.In(text) || again.Length != w.req.Length || again.Chunked != w.req.Chunked ||
			again.Minor != 1 || !again.HasHost || again.Form == h1.AbsoluteForm {
			t.Fatalf("request %q was forwarded as %q, want the same method and framing in HTTP/1.1, with Host and no absolute target", text, out)
		}
		for _, fd := range again.Fields {
			switch fd.ID {
			case h1.KeepAlive, h1.ProxyConnection, h1.HTTP2Settings, h1.ProxyAuthorization, h1.RoostRelay, h1.XForwardedFor, h1.Forwarded:
				t.Fatalf("request %q was forwarded as %q, want the field %s removed", text, out, fd.Name.In(out))
			}
			name := fd.Name.In(out)
			if fd.ID == h1.Other && strings.Contains(","+options(&w.req, text), ","+strings.ToLower(name)+",") {
				t.Fatalf("request %q was forwarded as %q, want %s removed because Connection lists it", text, out, name)
			}
		}
		pick := w.x.Attempt
		w2 := newWorld(t)
		w2.set().Via, w2.set().Forwarded = "", core.ForwardOff
		if _, ok := w2.x.Accept(w2.snap, &w2.peer, &again, out, noon, noon); !ok {
			return // Max-Forwards reached 0
		}
		w2.x.Choose(1, noon)
		twice := string(w2.x.AppendRequest(nil))
		if strings.Contains(strings.ToLower(out), "max-forwards") {
			return
		}
		if sortedLines(twice) != sortedLines(out) || pick.ID != w2.x.Attempt.ID {
			t.Fatalf("a second hop forwarded %q to node %s, want %q and node %s as on the first", twice, w2.x.Attempt.ID, out, pick.ID)
		}
	})
}

// options returns the names that Connection lists, in lower case, each followed by a comma.
func options(h *h1.Head, text string) (s string) {
	for _, o := range h.ConnOptions[:h.NOptions] {
		s += strings.ToLower(o.In(text)) + ","
	}
	return s
}

func sortedLines(s string) string {
	l := strings.Split(s, "\r\n")
	for i := range l {
		for j := i; j > 0 && l[j] < l[j-1]; j-- {
			l[j], l[j-1] = l[j-1], l[j]
		}
	}
	return strings.Join(l, "\r\n")
}

// FuzzResponse checks that the head of a forwarded response frames the same body as the node's head.
func FuzzResponse(f *testing.F) {
	f.Fuzz(func(t *testing.T, head []byte, oldClient bool) {
		w := newWorld(t)
		var p h1.Parser
		p.Reset(h1.Response)
		if done, err := p.Parse(head, &w.res); !done || err != nil {
			return
		}
		version := "HTTP/1.1"
		if oldClient {
			version = "HTTP/1.0"
		}
		w.request(lines("GET / "+version, "Host: h", "Connection: Upgrade", "Upgrade: websocket"))
		text := string(head)
		turn := w.x.HandleResponse(&w.res, text, noon)
		var out string
		switch turn {
		case Interim:
			out = string(w.x.AppendInterim(nil, &w.res, text))
		case Forward, Switch:
			out = string(w.x.AppendResponse(nil, &w.res, text, noon))
		default:
			return
		}
		var again h1.Head
		p.Reset(h1.Response)
		done, err := p.Parse([]byte(out), &again)
		if !done || err != nil || again.Size != len(out) || again.Status != w.res.Status {
			t.Fatalf("Parse of the forwarded response %q = %v, %v; want exactly one valid head with status %d", out, done, err, w.res.Status)
		}
		if turn == Interim {
			return
		}
		was := h1.ResponseBody(&w.res, h1.GET)
		is := h1.ResponseBody(&again, h1.GET)
		if (was.Framing != is.Framing && !(oldClient && was.Framing == h1.ByChunks && is.Framing == h1.ByClose)) || (was.Raw() != is.Raw() && was.Framing == h1.ByLength) {
			t.Fatalf("response %q was forwarded as %q, want the same framing and length", text, out)
		}
		if is.Framing == h1.ByClose && again.Persistent() {
			t.Fatalf("forwarded response %q keeps the connection open, but only a close can end its body", out)
		}
	})
}

// FuzzFlow checks that splitting the input of a Flow changes neither the payload nor whether the body is complete.
func FuzzFlow(f *testing.F) {
	f.Fuzz(func(t *testing.T, in []byte, cut uint16) {
		head := h1.Head{Kind: h1.Request, Length: -1, Chunked: true}
		whole := Flow{Body: h1.RequestBody(&head), Chunked: true, Limit: 1 << 20}
		want, used, err := whole.Next(nil, in)
		parts := Flow{Body: h1.RequestBody(&head), Chunked: true, Limit: 1 << 20}
		n := int(cut)
		if n > len(in) {
			n = len(in)
		}
		got, u1, err1 := parts.Next(nil, in[:n])
		if err1 == nil && !parts.Body.Done() {
			var u2 int
			got, u2, err1 = parts.Next(got, in[u1:])
			u1 += u2
		}
		if !errors.Is(err1, err) || whole.Body.Done() != parts.Body.Done() || (err == nil && (u1 != used || whole.Bytes != parts.Bytes)) {
			t.Fatalf("body %q split at %d: error %v, %d bytes used, done %t; want %v, %d, %t as in one piece", in, n, err1, u1, parts.Body.Done(), err, used, whole.Body.Done())
		}
		if err != nil {
			return
		}
		a, doneA := payload(t, want)
		b, doneB := payload(t, got)
		if !bytes.Equal(a, b) || doneA != doneB || doneA != whole.Body.Done() || int64(len(a)) != whole.Bytes {
			t.Fatalf("body %q split at %d was forwarded as %q, want the same payload and end as %q", in, n, got, want)
		}
	})
}

// payload decodes the chunks that a Flow wrote.
func payload(t *testing.T, chunks []byte) (p []byte, done bool) {
	head := h1.Head{Kind: h1.Request, Length: -1, Chunked: true}
	f := Flow{Body: h1.RequestBody(&head)}
	p, used, err := f.Next(nil, chunks)
	if err != nil || used != len(chunks) {
		t.Fatalf("decoding %q used %d bytes with error %v, want %d and nil", chunks, used, err, len(chunks))
	}
	return p, f.Body.Done()
}

func FuzzLoad(f *testing.F) {
	f.Fuzz(func(t *testing.T, value string, wait bool) {
		ids := []h1.FieldID{h1.EndpointLoadMetrics, h1.LoadMetricsBin, h1.LoadMetricsJSON}
		if wait {
			ids = []h1.FieldID{h1.FXLBWait}
		}
		for _, id := range ids {
			var r report
			r.add(id, value)
			l := r.load
			if (!l.Has && l.Pressure != 0) || float64(l.Pressure) > math.Ceil(maxPressure*65535) {
				t.Fatalf("load report %q gives %+v, want a pressure of at most maxPressure, and 0 without Has", value, l)
			}
			if r.wait < 0 || (r.wait > 0 && !wait) {
				t.Fatalf("load report %q gives a wait of %v, want 0, or a positive wait from the wait field", value, r.wait)
			}
		}
	})
}

func FuzzAddress(f *testing.F) {
	f.Fuzz(func(t *testing.T, s string, rfc bool) {
		a, ok := address(s, rfc)
		if ok != a.IsValid() || (ok && (a.Zone() != "" || a.Is4In6())) {
			t.Fatalf("address(%q) = %v, %v; want ok only with a valid address that has no zone and is not IPv4-mapped", s, a, ok)
		}
		if ok && !rfc {
			if b, ok := address(a.String(), false); !ok || b != a {
				t.Fatalf("address(%q) = %v, whose text parses as %v, want the same address", s, a, b)
			}
		}
	})
}
