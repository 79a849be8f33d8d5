package engine_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

func (engine subject) TestRequestsOverHardLimitAreQueued(t *testing.T) {
	var at, most atomic.Int64
	release := make(chan bool)
	n := Node(t, func(w http.ResponseWriter, r *http.Request) {
		if now := at.Add(1); now > most.Load() {
			most.Store(now)
		}
		<-release
		at.Add(-1)
	})
	p := engine.start(t, func(s *Setup) { s.Pool.MaxInFlight = 2; s.Pool.QueueLen = 5 }, n)
	pool := &p.Snap.Load().Pools[0]
	var all sync.WaitGroup
	var ok, full atomic.Int64
	c := Client(t)
	for range 10 {
		all.Go(func() {
			res, body := Get(t, c, "http://"+p.Addr+"/")
			switch {
			case res.StatusCode == 200:
				ok.Add(1)
			case res.StatusCode == 503 && strings.Contains(body, "pool_full") && res.Header.Get("Retry-After") != "":
				full.Add(1)
			default:
				t.Errorf("GET: got %d %q, want 200, or 503 pool_full with Retry-After", res.StatusCode, body)
			}
		})
	}
	// 2 requests run, 5 wait and 3 are refused; or 4, if some arrive while another is about to leave the queue.
	// Waiting briefly includes a request that is being refused, so it does not predict how many will run.
	waittest.For(t, "each request runs, waits or is refused", func() bool {
		return full.Load() >= 3 && full.Load()+at.Load()+pool.Live.Waiting.Load() >= 10
	})
	close(release)
	all.Wait()
	if full.Load() < 3 || full.Load() > 4 || ok.Load() != 10-full.Load() || most.Load() > 2 || pool.Live.Waiting.Load() != 0 {
		t.Errorf("%d served, %d refused, %d at once, %d still waiting; want 3 or 4 of 10 refused, the rest served, at most 2 at once and none waiting", ok.Load(), full.Load(), most.Load(), pool.Live.Waiting.Load())
	}
	queued := int64(0)
	for i := range 10 {
		if r := p.Wait(i + 1); r.Queued > 0 && r.Status == 200 {
			queued++
		}
	}
	if queued < ok.Load()-2 {
		t.Errorf("%d records have a queue time, want at least %d", queued, ok.Load()-2)
	}
}

func (engine subject) TestReloadAdmitsQueuedRequests(t *testing.T) {
	release := make(chan bool)
	began := make(chan bool, 2)
	slow := Node(t, func(w http.ResponseWriter, r *http.Request) { began <- true; <-release })
	defer close(release)
	var set *Setup
	p := engine.start(t, func(s *Setup) { s.Pool.MaxInFlight = 1; set = s }, slow)
	c := p.Dial()
	fmt.Fprint(c, CRLF("GET / HTTP/1.1", "Host: h"))
	<-began
	answered := make(chan int, 1)
	go func() {
		res, _ := Get(t, Client(t), "http://"+p.Addr+"/")
		answered <- res.StatusCode
	}()
	pool := p.Snap.Load().Pools[0]
	waittest.For(t, "the second request is queued", func() bool {
		if len(answered) > 0 {
			t.Fatalf("the second request got status %d, want it to be queued", <-answered)
		}
		return pool.Live.Waiting.Load() > 0
	})
	free := Node(t, func(w http.ResponseWriter, r *http.Request) {})
	next := Snapshot(set, slow, free)
	next.Pools[0].Live = pool.Live
	next.Pools[0].Nodes[0].Live = pool.Nodes[0].Live
	p.Snap.Store(next)
	if s := <-answered; s != 200 {
		t.Errorf("the queued request got status %d after the reload, want 200", s)
	}
	c.Close()
}

func (engine subject) TestQueuedRequestOfDisconnectedClientIsDropped(t *testing.T) {
	release := make(chan bool)
	began := make(chan string, 3)
	n := Node(t, func(_ http.ResponseWriter, r *http.Request) { began <- r.URL.Path; <-release })
	p := engine.start(t, func(s *Setup) { s.Pool.MaxInFlight = 1 }, n)
	pool := &p.Snap.Load().Pools[0]
	_, first := p.Send(CRLF("GET /first HTTP/1.1", "Host: h"))
	<-began
	c, _ := p.Send(CRLF("GET /gone HTTP/1.1", "Host: h"))
	waittest.For(t, "the request is queued", func() bool { return pool.Live.Waiting.Load() > 0 })
	c.SetLinger(0)
	c.Close()
	waittest.For(t, "the request leaves the queue", func() bool { return pool.Live.Waiting.Load() == 0 })
	close(release)
	ReadAnswer(t, first, "GET")
	_, last := p.Send(CRLF("GET /last HTTP/1.1", "Host: h"))
	ReadAnswer(t, last, "GET")
	if path := <-began; path != "/last" {
		t.Errorf("the node's next request was %s, want /last", path)
	}
}

func (engine subject) TestQueuedRequestKeepsItsBody(t *testing.T) {
	n := Node(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		w.Write(b)
	})
	p := engine.start(t, func(s *Setup) {
		s.Pool.MaxInFlight = 1
		s.Pool.QueueLen = 100
	}, n)
	var all sync.WaitGroup
	for i := range 20 {
		all.Go(func() {
			c := p.Dial()
			br := bufio.NewReader(c)
			for j := range 30 {
				body := strings.Repeat(fmt.Sprint(i, " ", j, "."), 100)
				head := CRLF("POST / HTTP/1.1", "Host: h", fmt.Sprint("Content-Length: ", len(body)))
				io.WriteString(c, head[:10])
				io.WriteString(c, head[10:]+body)
				res, err := http.ReadResponse(br, nil)
				if err != nil {
					t.Error(err)
					return
				}
				if b, err := io.ReadAll(res.Body); err != nil || res.StatusCode != 200 || string(b) != body {
					t.Errorf("client %d, request %d: got %d with %d bytes starting %.40q, error %v; want 200 and its own body", i, j, res.StatusCode, len(b), b, err)
					return
				}
			}
		})
	}
	all.Wait()
}
