package serve

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// drainLate runs a balancer and begins its end, which is delayed.
func drainLate(t *testing.T, o Options) (lb *testBalancer, ended chan error) {
	t.Helper()
	node, _ := echo(t, "n")
	lb = start(t, "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ "+node+" ] } }\n", testOptions{Options: o})
	if body, closes := dial(t, lb.addr("web")).get("/before"); body != "n /before" || closes {
		t.Fatalf("%q, closes %v", body, closes)
	}
	ended = make(chan error, 1)
	go func() { ended <- lb.end() }()
	lb.log.await(0, "msg=draining")
	return lb, ended
}

func TestDrainDelayServesAllRequestsUntilSkipped(t *testing.T) {
	t.Parallel()
	lb, ended := drainLate(t, Options{DrainDelay: patience - 1})
	if err := lb.ready(); err == nil {
		t.Error("it says that it should get traffic")
	}
	if s := lb.Status(); !s.Draining || s.Ready {
		t.Errorf("draining %v, ready %v", s.Draining, s.Ready)
	}
	kept := dial(t, lb.addr("web"))
	for range 3 {
		if body, closes := kept.get("/after"); body != "n /after" || closes {
			t.Errorf("%q, closes %v", body, closes)
		}
	}
	lb.SkipDelay()
	lb.SkipDelay() // Ctrl-C twice
	lb.log.await(0, "new connections are refused")
	for closes := false; !closes; { // the engine drains a moment after that line; get fails if it closes without notice
		_, closes = kept.get("/last")
	}
	kept.Close()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// Clients move to new connections while those are still accepted.
func TestResponsesAnnounceCloseBeforeListenersClose(t *testing.T) {
	t.Parallel()
	lb, ended := drainLate(t, Options{DrainDelay: 2 * time.Second})
	web := lb.addr("web")
	kept := dial(t, web)
	for closes := false; !closes; {
		if _, closes = kept.get("/x"); strings.Contains(lb.log.String(), "new connections are refused") {
			t.Fatal("new connections are refused, and no answer said that the connection closes")
		}
	}
	if body, closes := dial(t, web).get("/new"); body != "n /new" || !closes {
		t.Errorf("a new connection: %q, closes %v", body, closes)
	}
	lb.SkipDelay()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestDrainIsNotDelayedWithoutClients(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	lb := start(t, "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ "+node+" ] } }\n",
		testOptions{Options: Options{Drain: 2 * time.Hour, DrainDelay: time.Hour, DelayWhileBusy: true}})
	defer lb.SkipDelay() // lets a failed test end
	ended := make(chan error, 1)
	go func() { ended <- lb.end() }()
	lb.log.await(0, "new connections are refused")
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// What it waits for besides is part of the delay, so that requests in flight have the rest of the drain.
func TestChangeInProgressDoesNotExtendDrainDelay(t *testing.T) {
	t.Parallel()
	const delay = time.Second
	lb := start(t, fmt.Sprintf(onePool, "127.0.0.1:1"), testOptions{Options: Options{DrainDelay: delay}})
	if err := lb.lockChanges(t.Context()); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- lb.end() }()
	at := lb.log.await(0, "msg=draining")
	time.Sleep(delay)
	lb.unlockChanges()
	lb.log.await(at, "new connections are refused")
	// A delay that still had time left would have retired the listener, in announceClose.
	if lb.snapshot.Load().Listeners[0].Retired {
		t.Error("the delay started again after the change")
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestHurryEndsDrainDelay(t *testing.T) {
	t.Parallel()
	lb, ended := drainLate(t, Options{DrainDelay: patience - 1})
	lb.Hurry()
	if err := <-ended; err != nil && !strings.Contains(err.Error(), "connections aborted") {
		t.Error(err)
	}
}

func TestClientsAreExpectedWhileTheyKeepArriving(t *testing.T) {
	t.Parallel()
	var e arrivals
	start := time.Unix(1000, 0)
	for _, x := range []struct {
		at, ended time.Duration // since start
		clients   int64
		want      bool
	}{
		{0, -time.Hour, 0, false},
		{0, -quietAfter + 1, 0, true}, // one was served a moment ago
		{1, -quietAfter + 1, 0, false},
		{2 * time.Second, -time.Hour, 5, true}, // new connections, which have asked nothing yet
		{3 * time.Second, -time.Hour, 5, true},
		{4 * time.Second, -time.Hour, 5, false}, // they are still there, and nobody new is
		{5 * time.Second, 5 * time.Second, 3, true},
		{6 * time.Second, 5 * time.Second, 4, true},
		{7*time.Second + 1, 5 * time.Second, 4, true}, // the fourth came after the last answer
		{8 * time.Second, 5 * time.Second, 4, false},
	} {
		if got := e.expected(start.Add(x.at), start.Add(x.ended), x.clients); got != x.want {
			t.Errorf("%+v: %v", x, got)
		}
	}
}

// In HTTP/2 many requests are on their way at any moment, and a client cannot send again what it read from somewhere.
func TestNoStreamIsLostWhileItsConnectionEnds(t *testing.T) {
	t.Parallel()
	lb, ended := drainLate(t, Options{DrainDelay: patience / 2})
	lb.announceClose() // its last part begins
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	tr := &http.Transport{Protocols: &protocols}
	defer tr.CloseIdleConnections()
	client, url := &http.Client{Transport: tr, Timeout: patience}, "http://"+lb.addr("web")+"/x"
	var clients sync.WaitGroup
	var connections atomic.Int64
	for range 8 {
		clients.Go(func() {
			for connections.Load() < 5 { // the client was told to go away, again and again
				var sent atomic.Bool
				ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{WroteHeaders: func() { sent.Store(true) }, GotConn: func(c httptrace.GotConnInfo) {
					if !c.Reused {
						connections.Add(1)
					}
				}})
				req, err := http.NewRequestWithContext(ctx, "POST", url, struct{ io.Reader }{strings.NewReader("once")})
				if err != nil {
					t.Error(err)
					return
				}
				res, err := client.Do(req)
				if err != nil && !sent.Load() {
					continue // net/http lost it: it had chosen a connection, heard that this one takes no more, and had closed the body
				}
				if err != nil {
					t.Error(err)
					return
				}
				io.Copy(io.Discard, res.Body)
				res.Body.Close()
			}
		})
	}
	clients.Wait()
	lb.SkipDelay()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
