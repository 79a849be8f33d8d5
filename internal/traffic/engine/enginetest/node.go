package enginetest

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
)

// Node serves h over HTTP/1.1 and HTTP/2 until the test ends.
func Node(t testing.TB, h http.HandlerFunc) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var both http.Protocols
	both.SetHTTP1(true)
	both.SetUnencryptedHTTP2(true)
	s := &http.Server{Handler: h, Protocols: &both}
	done := make(chan struct{})
	go func() { s.Serve(ln); close(done) }()
	t.Cleanup(func() { s.Close(); <-done })
	return ln.Addr().String()
}

// RawNode starts a TCP node and returns its address. It calls serve in a new goroutine for each
// connection. n numbers the connections from 1.
func RawNode(t testing.TB, serve func(c net.Conn, n int)) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	var mu sync.Mutex
	var conns []net.Conn
	all.Go(func() {
		for n := 1; ; n++ {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			mu.Lock()
			conns = append(conns, c)
			mu.Unlock()
			all.Go(func() {
				defer c.Close()
				serve(c, n)
			})
		}
	})
	t.Cleanup(func() {
		ln.Close()
		mu.Lock()
		for _, c := range conns {
			c.Close()
		}
		mu.Unlock()
		all.Wait()
	})
	return ln.Addr().String()
}

// PausingHandler is a node handler that pauses in the middle of a request. Depending on the path, it
// signals the pause on At and resumes when it receives from On.
type PausingHandler struct{ At, On chan bool }

func (h *PausingHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rc := http.NewResponseController(w)
	rc.EnableFullDuplex()
	switch r.URL.Path {
	case "/wait":
		h.At <- true
		<-h.On
		io.WriteString(w, "waited")
	case "/stream":
		io.WriteString(w, "first ")
		rc.Flush()
		<-h.On
		io.WriteString(w, "last")
	case "/echo":
		b := make([]byte, 5)
		io.ReadFull(r.Body, b)
		h.At <- true
		rest, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s%s", b, rest)
	case "/break":
		c, _, _ := rc.Hijack()
		h.At <- true
		<-h.On
		c.Close()
	case "/tunnel":
		c, rw, _ := rc.Hijack()
		defer c.Close()
		io.WriteString(c, CRLF("HTTP/1.1 101 Switching Protocols", "Connection: upgrade", "Upgrade: websocket"))
		io.Copy(c, rw)
	}
}
