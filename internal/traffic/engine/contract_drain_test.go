package engine_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

func (engine subject) TestListenerDrainUnderLoadFailsNoAcceptedRequest(t *testing.T) {
	for name, leave := range map[string]func(p *proxy) error{
		"drain": func(p *proxy) error { return p.Engine.Drain(Deadline(t, waittest.HangTimeout)) },
		"retire": func(p *proxy) error {
			p.Engine.Retire(0)
			err := <-p.Served
			p.Served <- nil
			return err
		},
	} {
		t.Run(name, func(t *testing.T) { engine.leaveUnderLoad(t, leave) })
	}
}

func (engine subject) leaveUnderLoad(t *testing.T, leave func(p *proxy) error) {
	n := Node(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		w.Write(b)
	})
	p := engine.start(t, nil, n)
	// Each client must get a response that closes its connection, however long it stalls between
	// two requests. Only then may the grace time for idle connections run.
	resume := p.Engine.StopClock()
	var clients, keptAlive sync.WaitGroup
	var served atomic.Int64
	warm := make(chan bool, 1000)
	for i := range 20 {
		keptAlive.Add(1)
		closed := sync.OnceFunc(keptAlive.Done)
		clients.Go(func() {
			defer closed()
			for { // reconnect until the listener is closed
				c, err := net.Dial("tcp", p.Addr)
				if err != nil {
					return
				}
				br := bufio.NewReader(c)
				for j := 0; ; j++ {
					body := fmt.Sprint(i, " ", j)
					if _, err := fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", len(body), body); err != nil && j > 0 {
						t.Errorf("client %d: sending request %d failed: %v", i, j, err)
						return
					}
					res, err := http.ReadResponse(br, nil)
					if err != nil {
						if j == 0 {
							return // the kernel queued this connection after the engine stopped accepting
						}
						t.Errorf("client %d: reading response %d failed: %v", i, j, err)
						return
					}
					if got, err := io.ReadAll(res.Body); err != nil || string(got) != body {
						t.Errorf("client %d, request %d: body = %q, %v; want %q", i, j, got, err, body)
					}
					served.Add(1)
					select {
					case warm <- true:
					default:
					}
					if res.Close {
						closed()
						break
					}
				}
				c.Close()
			}
		})
	}
	for range cap(warm) {
		<-warm
	}
	p.Go(func() { keptAlive.Wait(); resume() })
	if err := leave(p); err != nil {
		t.Error(err)
	}
	clients.Wait()
	if c, err := net.Dial("tcp", p.Addr); err == nil {
		c.Close()
		t.Error("the listener still accepts connections after it was closed")
	}
	t.Logf("%d requests", served.Load())
}

func (engine subject) TestADrainClosesIdleConnectionsAndWaitsForBusyOnes(t *testing.T) {
	t.Parallel()
	began := make(chan bool)
	finish := make(chan bool)
	n := Node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			began <- true
			<-finish
		}
	})
	p := engine.start(t, nil, n)
	_, idle := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	ReadAnswer(t, idle, "GET")
	_, silent := p.Send("")
	_, busy := p.Send(CRLF("GET /slow HTTP/1.1", "Host: h"))
	<-began
	drained := make(chan error)
	go func() { drained <- p.Engine.Drain(Deadline(t, waittest.HangTimeout)) }()
	Ended(t, idle)
	Ended(t, silent)
	select {
	case err := <-drained:
		t.Fatalf("Drain returned %v before the open request was answered", err)
	default:
	}
	close(finish)
	if res, _ := ReadAnswer(t, busy, "GET"); res.StatusCode != 200 || !res.Close {
		t.Errorf("request during the drain: got %d, close %v; want 200 and close", res.StatusCode, res.Close)
	}
	Ended(t, busy)
	if err := <-drained; err != nil {
		t.Error(err)
	}
}

func (engine subject) TestDrainDeadlineAbortsAndCountsConnections(t *testing.T) {
	began := make(chan bool, 3)
	n := RawNode(t, func(c net.Conn, _ int) {
		req, err := http.ReadRequest(bufio.NewReader(c))
		if err != nil {
			return
		}
		if req.Header.Get("Upgrade") != "" {
			io.WriteString(c, CRLF("HTTP/1.1 101 Switching Protocols", "Connection: upgrade", "Upgrade: websocket"))
		}
		began <- true
		io.Copy(io.Discard, c)
	})
	p := engine.start(t, nil, n)
	_, tunnel := p.Send(Upgrade)
	http.ReadResponse(tunnel, nil)
	p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	p.Send(CRLF("POST / HTTP/1.1", "Host: h", "Content-Length: 10") + "half")
	for range 3 {
		<-began
	}
	err := p.Engine.Drain(Deadline(t, 30*time.Millisecond))
	if err == nil || !strings.Contains(err.Error(), "3 connections") {
		t.Errorf("Drain = %v, want an error about 3 connections", err)
	}
	for i := range 3 {
		if r := p.Wait(i + 1); !r.Aborted {
			t.Errorf("record = %+v, want Aborted", r)
		}
	}
	if l := p.Snap.Load().Pools[0].Nodes[0].Live; l.Broken.Load() != 0 {
		t.Error("connections that Drain aborted were counted as failures of the node")
	}
}
