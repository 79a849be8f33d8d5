package tracing

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

type collector func(*http.Request) (*http.Response, error)

func (c collector) RoundTrip(r *http.Request) (*http.Response, error) { return c(r) }

func respond(status int, body string) (*http.Response, error) {
	return &http.Response{StatusCode: status, Header: http.Header{"Retry-After": {"7"}}, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func every(ctx context.Context, interval time.Duration, f func()) {
	for tick := time.Tick(interval); ; f() {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
	}
}

func exporter(c collector, log io.Writer) *Exporter {
	e := New(Options{Every: every, Log: slog.New(slog.NewTextHandler(log, nil)), Settings: func() core.Tracing {
		return core.Tracing{Endpoint: "http://collector.test/v1/traces?key=secret", ServiceName: "roost"}
	}})
	e.client.Transport = c
	return e
}

// add queues n exchanges of two spans each.
func add(e *Exporter, n int) {
	for range n {
		e.Add(&core.Record{TraceID: core.TraceID{1}, Method: "GET", Tries: 1, Status: 200}, &core.Trace{}, "web")
	}
}

// runFor runs the exporter for the duration d, and returns how long its shutdown takes.
func runFor(e *Exporter, d time.Duration) time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	began := time.Now()
	e.Run(ctx)
	return time.Since(began) - d
}

func TestSpansOmitKeyPathHostAndClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent []byte
		e := exporter(func(r *http.Request) (*http.Response, error) {
			sent, _ = io.ReadAll(r.Body)
			return respond(200, "")
		}, io.Discard)
		e.Add(&core.Record{TraceID: core.TraceID{1}, Method: "GET", Tries: 1, Status: 200,
			Key: []byte("private"), Target: "/private", Host: "private.test", Client: netip.MustParseAddr("192.0.2.7")}, &core.Trace{}, "web")
		runFor(e, time.Minute)
		for text, want := range map[string]bool{"roost.listener": true, "private": false, "192.0.2.7": false} {
			if bytes.Contains(sent, []byte(text)) != want {
				t.Errorf("exported spans contain %q: %t, want %t\n%q", text, !want, want, sent)
			}
		}
	})
}

func TestEachSpanIsSentOrCounted(t *testing.T) {
	for _, c := range []struct {
		name     string
		statuses []int // 0: no connection
		body     string
		want     Counts
	}{
		{"accepted", []int{200}, "", Counts{Sent: 10}},
		{"partly accepted", []int{200}, "\x0a\x05\x12\x01x\x08\x03", Counts{Sent: 7, Failed: 3}},
		{"more rejected than sent", []int{200}, "\x0a\x02\x08\x7f", Counts{Failed: 10}},
		{"a response that is not protobuf", []int{200}, "{}", Counts{Sent: 10}},
		{"a collector that restarts", []int{0, 503, 200}, "", Counts{Sent: 10}},
		{"a refusal", []int{400}, "", Counts{Failed: 10}},
		{"no collector", []int{0, 0, 0}, "", Counts{Failed: 10}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			var posts []time.Time
			e := exporter(func(*http.Request) (*http.Response, error) {
				posts = append(posts, time.Now())
				if status := c.statuses[min(len(posts), len(c.statuses))-1]; status != 0 {
					return respond(status, c.body)
				}
				return nil, errors.New("connection refused")
			}, &log)
			add(e, 5)
			runFor(e, time.Minute)
			if got := e.Counts(); got != c.want || len(posts) != len(c.statuses) {
				t.Fatalf("%s: Counts() = %+v after %d posts, want %+v after %d", c.name, got, len(posts), c.want, len(c.statuses))
			}
			if len(posts) == 3 && c.statuses[1] == 503 && posts[2].Sub(posts[1]) < 7*time.Second {
				t.Errorf("%s: retried after %v, want at least the 7s of Retry-After", c.name, posts[2].Sub(posts[1]))
			}
			if failed := c.statuses[len(c.statuses)-1] != 200; strings.Contains(log.String(), "WARN") != failed || strings.Contains(log.String(), "secret") {
				t.Errorf("%s: log = %q, want warning = %t and never the URL's secret", c.name, &log, failed)
			}
		})
	}
}

func TestHungCollectorBlocksNeitherRequestsNorShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e *Exporter
		e = exporter(func(r *http.Request) (*http.Response, error) {
			if e.Counts() == (Counts{}) {
				add(e, queueSize+100)
			}
			<-r.Context().Done()
			return nil, r.Context().Err()
		}, io.Discard)
		add(e, 1)
		if took := runFor(e, 5*time.Second); took > flushLimit {
			t.Errorf("shutdown took %v, want at most %v", took, flushLimit)
		}
		if got := e.Counts(); got != (Counts{QueueFull: 200, Failed: 2 + 2*queueSize}) {
			t.Errorf("Counts() = %+v, want only QueueFull = 200 and Failed = %d", got, 2+2*queueSize)
		}
	})
}

func TestQueuedSpansAreFlushedOnShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := exporter(func(*http.Request) (*http.Response, error) { return respond(200, "") }, io.Discard)
		add(e, 3)
		if runFor(e, time.Millisecond); e.Counts().Sent != 6 {
			t.Errorf("Counts() after shutdown = %+v, want Sent = 6", e.Counts())
		}
	})
}

func TestAddAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	e := exporter(nil, io.Discard)
	if n := testing.AllocsPerRun(2*queueSize, func() { add(e, 1) }); n != 0 {
		t.Errorf("Add: %v allocations, want 0", n)
	}
}

func FuzzRejectedSpans(f *testing.F) {
	f.Add([]byte("\x0a\x05\x12\x01x\x08\x03"))
	f.Fuzz(func(t *testing.T, response []byte) {
		if n := rejectedSpans(response); n > 0 && len(response) < 4 {
			t.Errorf("rejectedSpans(%q) = %d, want 0 for a response of less than 4 bytes", response, n)
		}
	})
}
