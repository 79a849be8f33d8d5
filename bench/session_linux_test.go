package main

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"testing"
)

func clearHTTP2() *http.Protocols {
	p := &http.Protocols{}
	p.SetUnencryptedHTTP2(true)
	return p
}

// serveHTTP2 serves handler with flow-control windows so small that an upload must wait for updates.
func serveHTTP2(t *testing.T, front Front, handler http.HandlerFunc) (port int) {
	srv := httptest.NewUnstartedServer(handler)
	srv.Config.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerConnection: 64 << 10, MaxReceiveBufferPerStream: 64 << 10}
	if front == TLS {
		srv.EnableHTTP2 = true
		srv.StartTLS()
	} else {
		srv.Config.Protocols = clearHTTP2()
		srv.Start()
	}
	t.Cleanup(srv.Close)
	return srv.Listener.Addr().(*net.TCPAddr).Port
}

func TestHTTP2GRPCAndTLSToNodesAgreeWithNetHTTP(t *testing.T) {
	h := testHarness(t, 0.1)
	var err error
	h.tls, err = makeCertificate(h.dir, ecdsaKey)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []Case{
		{Name: "TLS on both sides", Front: TLS, NodeTLS: true, Conns: 2, Streams: 4, Path: path64K},
		{Name: "gRPC", GRPC: true, Conns: 2, Streams: 4, Path: pathSmall, Post: 100 << 10},
	} {
		ports, up, err := h.upstream(t.Context(), c, -1)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(up.stop)
		scheme := "https"
		tr := &http.Transport{TLSClientConfig: clientTLS(h.tls.roots), MaxIdleConnsPerHost: 8}
		if c.GRPC {
			scheme, tr.Protocols = "http", clearHTTP2()
		}
		t.Cleanup(tr.CloseIdleConnections)
		rp := &httputil.ReverseProxy{Transport: tr, Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: scheme, Host: "127.0.0.1:" + strconv.Itoa(ports[byHash(r.In.Header.Get("X-Key"))])})
			r.SetXForwarded()
			r.Out.Host = r.In.Host
		}}
		port := serveHTTP2(t, c.Front, rp.ServeHTTP)
		if err := check(t.Context(), c.target(port, nil), c.Front); err != nil {
			t.Errorf("%s: check failed: %v", c.Name, err)
		}
		if s := h.steady(t, c, port); s.Requests == 0 || s.Errors != 0 || s.Wrong != 0 {
			t.Errorf("%s: sample = %+v, want requests, and no errors or wrong bodies", c.Name, s)
		}
	}
}

func TestBadStreamResponsesAreDetected(t *testing.T) {
	good := grpcMessage(body(100))
	for _, c := range []struct {
		status     int // 0: the stream is reset
		body       []byte
		grpc, want string
	}{
		{200, good[:104], "0", "wrong bytes"},
		{200, append(grpcMessage(body(100)), 0), "0", "wrong bytes"},
		{200, grpcMessage(body(101)[1:]), "0", "wrong bytes"},
		{200, good, "14", "grpc-status"},
		{503, good, "0", "503"},
		{0, nil, "", "reset"},
	} {
		cs := Case{Streams: 1, GRPC: true, Path: pathSmall}
		cl, err := cs.target(serveHTTP2(t, HTTP, func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			if c.status == 0 {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(c.status)
			w.Write(c.body)
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", c.grpc)
		}), nil).dial(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		cl.session.ask(&stream{}, request2(cs, "key"), good)
		st, err := cl.session.next()
		cl.conn.Close()
		if err != nil {
			t.Fatal(err)
		}
		if err := st.answered(true); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("verification of the stream's response = %v, want an error with %q", err, c.want)
		}
	}
}
