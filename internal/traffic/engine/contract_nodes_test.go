package engine_test

import (
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"roost/internal/core"
	. "roost/internal/traffic/engine/enginetest"
)

func (engine subject) TestNodesOnUnixSocketsAndIPv6AndByName(t *testing.T) {
	for _, where := range []struct{ network, listen string }{
		{"unix", socketPath(t)}, {"tcp", "[::1]:0"}, {"tcp", "127.0.0.1:0"},
	} {
		ln, err := net.Listen(where.network, where.listen)
		if err != nil {
			t.Logf("skipping %s: %v", where.listen, err)
			continue
		}
		var both http.Protocols
		both.SetHTTP1(true)
		both.SetUnencryptedHTTP2(true)
		s := &http.Server{Protocols: &both, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Host) })}
		done := make(chan bool)
		go func() { s.Serve(ln); close(done) }()
		addr := ln.Addr().String()
		switch {
		case where.network == "unix":
			addr = "unix:" + addr
		case where.listen == "127.0.0.1:0":
			_, port, _ := net.SplitHostPort(addr)
			addr = "localhost:" + port
		}
		for _, h2 := range []core.NodeProtocol{core.ProtocolHTTP1, core.ProtocolH2C} {
			p := engine.start(t, func(s *Setup) { s.Pool.Protocol = h2 }, addr)
			_, br := p.Send(CRLF("GET / HTTP/1.1", "Host: shop"))
			if res, body := ReadAnswer(t, br, "GET"); res.StatusCode != 200 || body != "shop" {
				t.Errorf("node at %s: got %d %q, want 200 \"shop\"", addr, res.StatusCode, body)
			}
			p.Close()
		}
		s.Close()
		<-done
	}
}

// socketPath returns a path that is short enough for a unix socket. A path in t.TempDir may be too long.
func socketPath(t testing.TB) string {
	dir, err := os.MkdirTemp("", "node")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return filepath.Join(dir, "socket")
}

// refusing returns an address that refuses connections. An open connection reserves its port, so that no other test can listen there.
func refusing(t testing.TB) string {
	_, accepted := Pair(t)
	return accepted.LocalAddr().String()
}
