package proxy

import (
	"testing"
	"unsafe"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
)

// newSiteWithKey is like newSite, for a key of one part.
func newSiteWithKey(t testing.TB, op core.KeyOp) *site {
	s := newSite(t, core.MissingBalance)
	s.route().Keys[0].Ops[0] = op
	s.snap.Listeners[0].FieldNames = []string{op.Field}
	s.x.Env.Scratch.Text = func(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
	return s
}

// BenchmarkKnownSession measures an exchange with a remembered key, including the parsing of both heads.
func BenchmarkKnownSession(b *testing.B) {
	const id = "5f0c2a9e-77d1-4b3a-9c55-0e1d2f3a4b5c"
	for _, c := range []struct {
		name, request, responseField string
		key                          core.KeyOp
	}{
		{"cookie", "GET / HTTP/1.1\r\nCookie: s=" + id, "Server: test", core.KeyOp{From: core.FromCookie, Name: "s", Field: "cookie"}},
		{"header", "POST / HTTP/1.1\r\nMcp-Session-Id: " + id, "Mcp-Session-Id: " + id, core.KeyOp{From: core.FromField, Field: "mcp-session-id"}},
		{"query", "GET /?sid=" + id + " HTTP/1.1", "Server: test", core.KeyOp{From: core.FromQuery, Name: "sid"}},
		{"searched", "POST /?sid=" + id + " HTTP/1.1", "Server: test", core.KeyOp{From: core.FromQuery, Name: "sid"}},
	} {
		b.Run(c.name, func(b *testing.B) {
			s := newSiteWithKey(b, c.key)
			request := lines(c.request, "Host: h", "User-Agent: test", "Accept: */*")
			response := lines("HTTP/1.1 200 OK", "Date: Tue, 14 Nov 2023 22:13:20 GMT", "Content-Type: text/plain", "Content-Length: 5", c.responseField)
			parse(b, h1.Request, request, &s.req)
			s.x.Accept(s.snap, &s.peer, &s.req, request, noon, noon)
			s.x.Key.Recall = false
			s.choose()
			s.finish()
			requestBytes := []byte(request)
			responseBytes := []byte(response)
			buf := make([]byte, 0, 4096)
			var p h1.Parser
			b.ReportAllocs()
			for b.Loop() {
				p.Reset(h1.Request)
				p.Parse(requestBytes, &s.req)
				p.Reset(h1.Response)
				p.Parse(responseBytes, &s.res)
				s.keepAlive(request, response, buf)
			}
			if s.x.Attempt.Why != core.WhyRemembered {
				b.Errorf("Why = %v, want WhyRemembered", s.x.Attempt.Why)
			}
		})
	}
}
