package engine_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	. "roost/internal/traffic/engine/enginetest"
)

// countingNodes starts three nodes for HTTP/1.1 and HTTP/2. For each request, they increment runs, signal began, and call then.
func countingNodes(t *testing.T, began chan bool, then func(w http.ResponseWriter, r *http.Request)) (nodes []string, runs *atomic.Int64) {
	runs = &atomic.Int64{}
	var both http.Protocols
	both.SetHTTP1(true)
	both.SetUnencryptedHTTP2(true)
	for range 3 {
		ln := ListenOn(t, "tcp")
		s := &http.Server{Protocols: &both, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			runs.Add(1)
			began <- true
			then(w, r)
		})}
		done := make(chan bool)
		go func() { s.Serve(ln); close(done) }()
		t.Cleanup(func() { s.Close(); <-done })
		nodes = append(nodes, ln.Addr().String())
	}
	return nodes, runs
}

// toNodes returns the protocols that the engine can use toward nodes, by name.
func toNodes() map[string]core.NodeProtocol {
	return map[string]core.NodeProtocol{"HTTP/1.1": core.ProtocolHTTP1, "HTTP/2": core.ProtocolH2C}
}

// A client closes its connection when its own timeout expires. A retry after that would be wasted work.
func (engine subject) TestNoRetryAfterClientDisconnects(t *testing.T) {
	t.Parallel()
	cert := Cert(t)
	for name, protocol := range toNodes() {
		for how, then := range map[string]func(left chan bool) http.HandlerFunc{
			"late": func(chan bool) http.HandlerFunc {
				return func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
			},
			"broken": func(left chan bool) http.HandlerFunc {
				return func(http.ResponseWriter, *http.Request) { <-left; panic(http.ErrAbortHandler) }
			},
			"busy": func(left chan bool) http.HandlerFunc {
				return func(w http.ResponseWriter, _ *http.Request) {
					<-left
					w.Header().Set("Retry-After", "1")
					w.WriteHeader(503)
				}
			},
		} {
			for _, client := range []string{"HTTP/1.1", "TLS", "HTTP/2"} {
				if client == "HTTP/2" && how != "late" {
					continue // the reset reaches the node at once, so the node never responds
				}
				t.Run(how+" in "+name+" for "+client, func(t *testing.T) {
					t.Parallel()
					began := make(chan bool, 10)
					left := make(chan bool)
					nodes, runs := countingNodes(t, began, then(left))
					p := engine.start(t, func(s *Setup) {
						s.Pool.Protocol = protocol
						s.Pool.HeadTimeout = time.Minute
						s.Pool.RetryOnTimeout = true
						if client == "TLS" {
							s.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
						}
					}, nodes...)
					request := CRLF("GET /report HTTP/1.1", "Host: h")
					switch client {
					case "HTTP/2":
						ctx, cancel := context.WithCancel(t.Context())
						req, _ := http.NewRequestWithContext(ctx, "GET", "http://"+p.Addr+"/report", nil)
						done := make(chan bool)
						go func() {
							if res, err := h2client(t).Do(req); err == nil {
								res.Body.Close()
								t.Errorf("the canceled request got status %d, want an error", res.StatusCode)
							}
							close(done)
						}()
						<-began
						cancel()
						<-done
					case "TLS":
						c := tls.Client(p.Dial(), &tls.Config{InsecureSkipVerify: true})
						io.WriteString(c, request)
						<-began
						c.Close()
					default:
						c, _ := p.Send(request)
						<-began
						c.Close()
					}
					close(left)
					if how == "late" && client != "HTTP/2" { // the reset of a stream ends the attempt at once
						p.Engine.Advance(time.Minute + time.Second)
					}
					p.Wait(1)
					if n := runs.Load(); n != 1 {
						t.Errorf("the nodes got the request %d times, want 1", n)
					}
				})
			}
		}
	}
}

// A half-closed client may still be waiting for its response. If no node has received the request, it is retried as usual.
func (engine subject) TestHalfClosedClientIsServedByTheNextNode(t *testing.T) {
	n := Node(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hello") })
	p := engine.start(t, nil, refusing(t), n)
	c, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	c.CloseWrite()
	if _, body := ReadAnswer(t, br, "GET"); body != "hello" {
		t.Errorf("the half-closed client got %q, want \"hello\"", body)
	}
}

// A request that crashes nodes must not be sent to all of them.
func (engine subject) TestRequestThatBrokeTwoNodesIsNotRetriedOnAThird(t *testing.T) {
	var received atomic.Int64
	var nodes []string
	for range 4 {
		nodes = append(nodes, RawNode(t, func(c net.Conn, _ int) {
			if _, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
				received.Add(1)
			}
		}))
	}
	p := engine.start(t, func(s *Setup) { s.Pool.MaxTries = 4 }, nodes...)
	_, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	if res, _ := ReadAnswer(t, br, "GET"); res.StatusCode != 502 || received.Load() != 2 {
		t.Errorf("got status %d after %d nodes, want 502 after 2", res.StatusCode, received.Load())
	}
}
