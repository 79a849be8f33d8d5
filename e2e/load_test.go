package e2e

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// call is one request of a load, with its result.
type call struct {
	n           int // from 0
	key         int
	post        bool
	begin, end  time.Time
	status      int
	node, why   string
	err         error // set if the response is missing, incomplete or wrong
	connections int   // connections used; more than one means that the client's transport retried
}

func (c *call) failed() bool { return c.err != nil || c.status != http.StatusOK || c.connections > 1 }

func (c *call) String() string {
	method := "GET"
	if c.post {
		method = "POST"
	}
	return fmt.Sprintf("%s #%d of key %d, %v to %v: status %d from node %q (%s), %d connections, error %v", method, c.n, c.key,
		c.begin.Format("05.000"), c.end.Format("05.000"), c.status, c.node, c.why, c.connections, c.err)
}

// load starts requests at a fixed rate without waiting for their responses, up to a limit of requests in flight.
type load struct {
	cancel  context.CancelFunc
	done    chan struct{}
	waiting atomic.Int64
	limit   int64 // of waiting
	skipped int   // calls that were due at the limit; read after done is closed

	mu    sync.Mutex // guards calls and marks
	calls []*call
	marks map[int]chan struct{}
}

// startLoad calls do rate times a second until finish is called, each time in a new goroutine.
//
// In a test the rate is an upper bound: a busy machine gets fewer calls instead of a growing backlog. A benchmark fails if
// the rate is not sustained.
func startLoad(t testing.TB, rate int, do func(context.Context, *call)) *load {
	ctx, cancel := context.WithCancel(context.Background())
	l := &load{cancel: cancel, done: make(chan struct{}), marks: map[int]chan struct{}{}}
	l.limit = int64(max(64, rate/4))
	if isBenchmark(t) {
		l.limit = 4000
	}
	t.Cleanup(func() {
		cancel()
		<-l.done
	})
	go l.pace(ctx, rate, do)
	return l
}

func (l *load) pace(ctx context.Context, rate int, do func(context.Context, *call)) {
	var wg sync.WaitGroup
	defer close(l.done)
	defer wg.Wait()
	tick := time.NewTicker(max(time.Millisecond, time.Second/time.Duration(rate)))
	defer tick.Stop()
	start := time.Now()
	for n := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for due := int(time.Since(start).Seconds() * float64(rate)); n+l.skipped < due; n++ {
			if l.waiting.Load() >= l.limit {
				l.skipped = due - n
				break
			}
			c := &call{n: n}
			l.add(c)
			l.waiting.Add(1)
			wg.Go(func() {
				defer l.waiting.Add(-1)
				c.begin = time.Now()
				do(context.WithoutCancel(ctx), c) // finish waits for requests in flight instead of canceling them
				c.end = time.Now()
			})
		}
	}
}

func (l *load) add(c *call) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls = append(l.calls, c)
	if mark := l.marks[len(l.calls)]; mark != nil {
		close(mark)
	}
}

// begun waits until n more calls have begun. It fails only if the load makes no progress at all.
func (l *load) begun(t testing.TB, n int) {
	t.Helper()
	l.mu.Lock()
	n += len(l.calls)
	mark := make(chan struct{})
	l.marks[n] = mark
	l.mu.Unlock()
	for before := l.count(); ; {
		select {
		case <-mark:
			return
		case <-l.done:
			t.Fatalf("the load ended before call %d", n)
		case <-time.After(patience):
		}
		now := l.count()
		if now == before {
			t.Fatalf("no call has begun for %v; %d are in flight", patience, l.waiting.Load())
		}
		before = now
	}
}

func (l *load) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.calls)
}

// finish stops the load, waits for the calls in flight and returns all calls.
func (l *load) finish(t testing.TB) []*call {
	t.Helper()
	l.cancel()
	<-l.done
	if l.skipped > 0 {
		t.Logf("skipped %d calls because %d were in flight", l.skipped, l.limit)
		if isBenchmark(t) {
			t.Error("the request rate was not sustained")
		}
	}
	return l.calls
}

// wantNoFailure fails the test for each call that failed.
func wantNoFailure(t testing.TB, calls []*call) {
	t.Helper()
	failures := few{t: t}
	defer failures.close()
	for _, c := range calls {
		if c.failed() {
			failures.Errorf("request failed: %v", c)
		}
	}
	t.Logf("%d of %d requests failed", failures.n, len(calls))
}

// exchange sends a GET or, with a body, a POST. It checks that the node echoes the target or the body, and records the result in c.
func exchange(ctx context.Context, client *http.Client, url string, body []byte, c *call) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { c.connections++ }})
	method := http.MethodGet
	content := io.Reader(nil)
	c.post = body != nil
	if c.post {
		// Hide the reader's type, so that the transport cannot replay the body.
		method = http.MethodPost
		content = struct{ io.Reader }{bytes.NewReader(body)}
	}
	req, err := http.NewRequestWithContext(ctx, method, url, content)
	if err != nil {
		c.err = err
		return
	}
	req.ContentLength = int64(len(body))
	resp, err := client.Do(req)
	if err != nil {
		c.err = err
		return
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	// A node sends its name. If no node responded, the balancer names the last one that it tried.
	c.node = cmp.Or(resp.Header.Get("Node"), resp.Header.Get("Roost-Node"))
	c.status, c.why, c.err = resp.StatusCode, resp.Header.Get("Roost-Why"), err
	if err != nil || c.status != http.StatusOK {
		if err == nil {
			c.err = fmt.Errorf("%.200s", got)
		}
		return
	}
	want := []byte(req.URL.RequestURI())
	if c.post {
		want = body
	}
	if !bytes.Equal(got, want) {
		c.err = fmt.Errorf("the echo (%d bytes) differs from the request (%d bytes)", len(got), len(want))
	}
}
