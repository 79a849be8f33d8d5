package serve

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core/mono"
	"roost/internal/discover/announced"
	"roost/internal/testkit/waittest"
)

// drainLate starts a balancer and begins its shutdown, which o delays.
func drainLate(t *testing.T, o Options) (lb *testBalancer, ended <-chan error) {
	t.Helper()
	node, _ := echo(t, "n")
	lb = start(t, "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ "+node+" ] } }\n", testOptions{Options: o})
	if body, closes := dial(t, lb.addr("web")).get("/before"); body != "n /before" || closes {
		t.Fatalf("response before the shutdown = %q with close %v, want \"n /before\" without close", body, closes)
	}
	return lb, lb.beginShutdown()
}

func TestDrainDelayServesAllRequestsUntilSkipped(t *testing.T) {
	t.Parallel()
	lb, ended := drainLate(t, Options{Drain: 2 * time.Hour, DrainDelay: time.Hour})
	defer lb.SkipDelay() // lets a failed test end
	if err := lb.ready(); err == nil {
		t.Error("ready() = nil during the drain delay, want an error")
	}
	if s := lb.Status(); !s.Draining || s.Ready {
		t.Errorf("status during the drain delay: draining %v, ready %v; want draining and not ready", s.Draining, s.Ready)
	}
	kept := dial(t, lb.addr("web"))
	for range 3 {
		if body, closes := kept.get("/after"); body != "n /after" || closes {
			t.Errorf("response during the drain delay = %q with close %v, want \"n /after\" without close", body, closes)
		}
	}
	lb.SkipDelay()
	lb.SkipDelay() // Ctrl-C twice
	lb.awaitListenersClosed()
	waittest.For(t, "a response announces the close", func() bool {
		_, closes := kept.get("/last") // fails if the connection closes without notice
		return closes
	})
	kept.Close()
	if err := <-ended; err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
}

// Clients get to reconnect while the listeners still accept connections.
func TestResponsesAnnounceCloseBeforeListenersClose(t *testing.T) {
	t.Parallel()
	lb, ended := drainLate(t, Options{Drain: 2 * time.Hour, DrainDelay: time.Hour})
	defer lb.SkipDelay() // lets a failed test end
	web := lb.addr("web")
	kept := dial(t, web)
	if _, closes := kept.get("/x"); closes {
		t.Fatal("a response announces the close at the start of the delay")
	}
	lb.announceClose()
	waittest.For(t, "a response announces the close", func() bool {
		_, closes := kept.get("/x")
		return closes
	})
	if body, closes := dial(t, web).get("/new"); body != "n /new" || !closes {
		t.Errorf("response on a new connection = %q with close %v, want \"n /new\" with close", body, closes)
	}
	lb.SkipDelay()
	if err := <-ended; err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
}

func TestCloseIsAnnouncedInTheLastPartOfTheDelay(t *testing.T) {
	for _, c := range []struct{ delay, announceAt time.Duration }{
		{5 * time.Second, 3 * time.Second},
		{2 * time.Second, time.Second}, // at most the second half
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &Balancer{o: Options{DrainDelay: c.delay}, announced: announced.New(slog.New(slog.DiscardHandler))}
			b.delaySkipped = t.Context()
			began := time.Now()
			var delaying sync.WaitGroup
			delaying.Go(func() { b.delayDrain(t.Context(), began) })
			announcedAfter := func(d time.Duration) bool {
				time.Sleep(d)
				synctest.Wait()
				b.publishMu.Lock()
				defer b.publishMu.Unlock()
				return b.withdrawn
			}
			if announcedAfter(c.announceAt-1) || !announcedAfter(1) {
				t.Errorf("with a delay of %v, the close was not announced exactly at %v", c.delay, c.announceAt)
			}
			delaying.Wait()
			if took := time.Since(began); took != c.delay {
				t.Errorf("delayDrain took %v, want %v", took, c.delay)
			}
		})
	}
}

func TestDrainIsNotDelayedWithoutClients(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	lb := start(t, "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ "+node+" ] } }\n",
		testOptions{Options: Options{Drain: 2 * time.Hour, DrainDelay: time.Hour, DelayWhileBusy: true}})
	defer lb.SkipDelay() // lets a failed test end
	ended := lb.beginShutdown()
	lb.awaitListenersClosed()
	if err := <-ended; err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
}

// The wait for a change in progress counts toward the delay, so that requests in flight keep the rest of the drain time.
func TestChangeInProgressDoesNotExtendDrainDelay(t *testing.T) {
	t.Parallel()
	const delay = time.Second
	lb := start(t, fmt.Sprintf(onePool, "127.0.0.1:1"), testOptions{Options: Options{DrainDelay: delay}})
	if err := lb.lockChanges(t.Context()); err != nil {
		t.Fatal(err)
	}
	ended := lb.beginShutdown()
	time.Sleep(delay) // a stall only makes the change longer
	lb.changeLock.unlock()
	lb.awaitListenersClosed()
	// A delay that still had time left would have retired the listener, in announceClose.
	if lb.snapshot.Load().Listeners[0].Retired {
		t.Error("the drain delay restarted after the change in progress had finished")
	}
	if err := <-ended; err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
}

func TestAbortDrainEndsDrainDelay(t *testing.T) {
	t.Parallel()
	lb, ended := drainLate(t, Options{Drain: 2 * time.Hour, DrainDelay: time.Hour})
	defer lb.SkipDelay() // lets a failed test end
	lb.AbortDrain()
	waittest.For(t, "Run returns", lb.returned.Load)
	if err := <-ended; err != nil && !strings.Contains(err.Error(), "connections aborted") {
		t.Errorf("Run after AbortDrain = %v, want nil or a \"connections aborted\" error", err)
	}
}

func TestClientsAreExpectedWhileTheyKeepArriving(t *testing.T) {
	t.Parallel()
	var e arrivals
	start := mono.Now()
	for _, x := range []struct {
		at, ended time.Duration // since start
		clients   int64
		want      bool
	}{
		{0, -time.Hour, 0, false},
		{0, -quietAfter + 1, 0, true}, // a request has just finished
		{1, -quietAfter + 1, 0, false},
		{2 * time.Second, -time.Hour, 5, true}, // new connections without a request yet
		{3 * time.Second, -time.Hour, 5, true},
		{4 * time.Second, -time.Hour, 5, false}, // the same connections, and no new ones
		{5 * time.Second, 5 * time.Second, 3, true},
		{6 * time.Second, 5 * time.Second, 4, true},
		{7*time.Second + 1, 5 * time.Second, 4, true}, // the fourth client arrived after the last response
		{8 * time.Second, 5 * time.Second, 4, false},
	} {
		if got := e.expected(start.Add(x.at), start.Add(x.ended), x.clients); got != x.want {
			t.Errorf("expected(now %v, last response %v, %d clients) = %v, want %v", x.at, x.ended, x.clients, got, x.want)
		}
	}
}

// An HTTP/2 connection has many requests in flight when GOAWAY is sent, and a client cannot retry one with a streamed body.
func TestGoAwayLosesNoHTTP2Stream(t *testing.T) {
	t.Parallel()
	lb, ended := drainLate(t, Options{Drain: 2 * time.Hour, DrainDelay: time.Hour})
	defer lb.SkipDelay() // lets a failed test end
	lb.announceClose()   // starts the last part of the delay
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	tr := &http.Transport{Protocols: &protocols}
	defer tr.CloseIdleConnections()
	client := &http.Client{Transport: tr, Timeout: patience}
	url := "http://" + lb.addr("web") + "/x"
	var clients sync.WaitGroup
	var connections atomic.Int64
	var connected atomic.Pointer[time.Time] // when the last connection was opened
	connected.Store(new(time.Now()))
	for range 8 {
		clients.Go(func() {
			for connections.Load() < 5 { // each GOAWAY makes the client connect again
				if time.Since(*connected.Load()) > waittest.HangTimeout {
					t.Errorf("connection %d got no GOAWAY within %v", connections.Load(), waittest.HangTimeout)
					return
				}
				var sent atomic.Bool
				ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{WroteHeaders: func() { sent.Store(true) }, GotConn: func(c httptrace.GotConnInfo) {
					if !c.Reused {
						connections.Add(1)
						connected.Store(new(time.Now()))
					}
				}})
				req, err := http.NewRequestWithContext(ctx, "POST", url, struct{ io.Reader }{strings.NewReader("once")})
				if err != nil {
					t.Errorf("build request: %v", err)
					return
				}
				res, err := client.Do(req)
				if err != nil && !sent.Load() {
					continue // never sent: net/http chose a connection, then received its GOAWAY, and had already closed the body
				}
				if err != nil {
					t.Errorf("an HTTP/2 request that was already sent failed: %v", err)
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
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
}
