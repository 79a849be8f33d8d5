package engine_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "roost/internal/traffic/engine/enginetest"
)

// lateKey returns a body in which n bytes precede the key acme. The filler never repeats, so that reordering is detected.
func lateKey(n int) string {
	b := make([]byte, 0, n+16)
	for len(b) < n {
		b = append(strconv.AppendInt(b, int64(len(b)), 16), ' ')
	}
	return `{"a":"` + string(b[:n]) + `","org":"acme"}`
}

func wantBodyMirrored(t *testing.T, client *http.Client, url, body string) {
	res, err := client.Post(url, "application/json", strings.NewReader(body))
	if err != nil {
		t.Error(err)
		return
	}
	defer res.Body.Close()
	if b, err := io.ReadAll(res.Body); string(b) != body {
		t.Errorf("POST over %s: got %s with %d bytes, error %v; want the same %d bytes back", res.Proto, res.Status, len(b), err, len(body))
	}
}

func (engine subject) TestHeldBodiesKeepTheirFraming(t *testing.T) {
	p := engine.startForAcme(t, "json:org", nil, Node(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		io.WriteString(w, string(b)+r.Trailer.Get("Sum"))
	}))
	body := lateKey(400_000)
	chunked := CRLF("POST / HTTP/1.1", "Host: h", "Transfer-Encoding: chunked", "Trailer: Sum")
	for rest := body; rest != ""; {
		n := min(len(rest), 999)
		chunked = chunked + fmt.Sprintf("%x\r\n%s\r\n", n, rest[:n])
		rest = rest[n:]
	}
	keyless := strings.Replace(body, "org", "any", 1)
	c, br := p.Send("")
	go io.WriteString(c, postOf(body)+postOf(keyless)+chunked+"0\r\nSum: 1\r\n\r\n"+postOf(body)+chunked+"0\r\nSu")
	for i, want := range []string{body, "key_missing", body + "1", body, body + "2"} {
		if i == 4 {
			io.WriteString(c, "m: 2\r\n\r\n")
		}
		if _, got := ReadAnswer(t, br, "POST"); !strings.Contains(got, want) {
			t.Fatalf("request %d: got %d bytes starting %.100q, want them to contain %d bytes starting %.100q", i, len(got), got, len(want), want)
		}
	}
}

func (engine subject) TestHeldBodyWaitsForASlowNode(t *testing.T) {
	const others = 50
	arrived := make(chan struct{})
	resume := make(chan struct{})
	p := engine.startForAcme(t, "json:org", nil, Node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			close(arrived)
			<-resume
		}
		b, _ := io.ReadAll(r.Body)
		w.Write(b)
	}))
	client := Client(t)
	done := make(chan struct{})
	go func() {
		defer close(done)
		wantBodyMirrored(t, client, "http://"+p.Addr+"/slow", lateKey(8<<20))
	}()
	select {
	case <-arrived:
	case <-done:
	}
	// The body is larger than the socket buffers, which fill up while the proxy answers requests without a key.
	c, br := p.Send("")
	for range others {
		io.WriteString(c, postOf("{}"))
		if _, got := ReadAnswer(t, br, "POST"); !strings.Contains(got, "key_missing") {
			t.Errorf("a request without a key got %q, want key_missing", got)
		}
	}
	close(resume)
	<-done
	p.wantAcme(others + 1)
}

func (engine subject) TestHeldBodiesArriveOverTLS(t *testing.T) {
	p := engine.startForAcme(t, "json:org", func(s *Setup) {
		s.TLS = &tls.Config{Certificates: []tls.Certificate{Cert(t)}, NextProtos: []string{"h2", "http/1.1"}}
	}, mirrorsBodies(t))
	var all sync.WaitGroup
	for _, http2 := range []bool{false, true} {
		transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: http2}
		defer transport.CloseIdleConnections()
		client := &http.Client{Transport: transport, Timeout: time.Minute}
		wantBodyMirrored(t, client, "https://"+p.Addr, lateKey(0))
		for i := range 6 { // together they exceed the window of an HTTP/2 connection
			all.Go(func() { wantBodyMirrored(t, client, "https://"+p.Addr, lateKey(70_000+i*200_000)) })
		}
	}
	all.Wait()
}

func (engine subject) TestHeldBodyIsRetried(t *testing.T) {
	var busy atomic.Int32
	busyNode := Node(t, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		busy.Add(1)
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(503)
	})
	p := engine.start(t, func(s *Setup) {
		s.Routes = append(s.Routes, RouteBy(t, "json:org"))
		s.Pool.ReplayBody = 1 << 20
	}, refusing(t), busyNode, mirrorsBodies(t))
	body := lateKey(400_000)
	c, br := p.Send("")
	go io.WriteString(c, strings.Replace(postOf(body), "POST", "PUT", 1))
	if res, got := ReadAnswer(t, br, "PUT"); got != body || busy.Load() != 1 || p.Wait(1).Tries != 3 {
		t.Errorf("PUT: got %s with %d bytes, record %+v; want the same %d bytes back after 3 tries, 1 at the busy node", res.Status, len(got), p.Wait(1), len(body))
	}
}

func (engine subject) TestHeldBodyIsFreedWhenItsClientLeaves(t *testing.T) {
	p := engine.startForAcme(t, "json:org", nil, refusing(t))
	c, _ := p.Send(postOf(lateKey(800_000))[:700_000])
	c.Close()
	if r := p.Wait(1); r.Tries != 0 {
		t.Errorf("record = %+v, want 0 tries", r)
	}
}
