package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/slogtest"
	"testing/synctest"
	"time"

	"roost/internal/admin/api"
)

func TestEventsConformToSlogHandlerRules(t *testing.T) {
	e := NewEvents(slog.DiscardHandler)
	results := func() (all []map[string]any) {
		events, _, _, _ := e.ring.after(0, maxKept)
		for _, event := range events {
			m := map[string]any{}
			if err := json.Unmarshal(event.Attrs, &m); err != nil {
				t.Fatal(err)
			}
			m[slog.LevelKey], m[slog.MessageKey] = event.Level, event.Message
			if !event.Time.IsZero() {
				m[slog.TimeKey] = event.Time
			}
			all = append(all, m)
		}
		return all
	}
	if err := slogtest.TestHandler(e, results); err != nil {
		t.Errorf("slogtest.TestHandler: %v", err)
	}
}

// panicError is an error whose Error method panics on a nil pointer.
type panicError struct{ text string }

func (o *panicError) Error() string { return o.text }

func TestEventsEncodeEveryKindOfValue(t *testing.T) {
	e := NewEvents(slog.DiscardHandler)
	log := slog.New(e).With("a", 1).WithGroup("g")
	var nothing *panicError
	log.Info("x", "text", "ü<&>\x00", "n", int64(math.MinInt64), "u", uint64(math.MaxUint64), "f", 0.5, "nan", math.NaN(), "b", true,
		"d", 90*time.Second, "t", time.Unix(1, 5).UTC(), "err", fmt.Errorf("do it: %w", errors.New("no")), "list", []int{1, 2}, "nil", nil,
		"panics", nothing, "func", t.Name, slog.Group("h", "i", "j"), slog.Group("empty"), slog.Group("", "inline", 1), "twice", 1, "twice", 2)
	events, _, _, _ := e.ring.after(0, maxKept)
	text := string(events[0].Attrs)
	for _, want := range []string{`{"a":1,"g":{`, `"n":-9223372036854775808`, `"u":18446744073709551615`, `"f":0.5`, `"nan":"NaN"`, `"b":true`, `"d":"1m30s"`,
		`"t":"1970-01-01T00:00:01.000000005Z"`, `"err":"do it: no"`, `"list":[1,2]`, `"nil":null`, `"panics":"!PANIC`, `"h":{"i":"j"}`, `"inline":1`, `"twice":2`} {
		if !strings.Contains(text, want) {
			t.Errorf("the event's attributes lack %s: %s", want, text)
		}
	}
	if strings.Contains(text, "empty") {
		t.Errorf("the event's attributes include an empty group: %s", text)
	}
	log.Error(strings.Repeat("m", 2*maxMessage), "much", strings.Repeat("x", 2*maxAttrs))
	events, _, _, _ = e.ring.after(events[0].ID, maxKept)
	if n := len(events[0].Message); n > maxMessage+len("…") || events[0].Level != "error" || !strings.Contains(string(events[0].Attrs), "left_out") {
		t.Errorf("oversized event: message of %d bytes, level %s, attributes %s; want it cut to %d bytes, error, and left_out", n, events[0].Level, events[0].Attrs, maxMessage)
	}
}

func TestEventsForwardAllLinesAndStoreInfoAndAbove(t *testing.T) {
	var out strings.Builder
	e := NewEvents(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelWarn}))
	log := slog.New(e)
	log.Debug("d")
	log.Info("i")
	log.Warn("w")
	events, _, _, _ := e.ring.after(0, maxKept)
	if len(events) != 2 || events[0].Message != "i" || events[1].Message != "w" || strings.Contains(out.String(), "msg=i") || !strings.Contains(out.String(), "msg=w") {
		t.Errorf("stored %v and logged %q; want the info and warn lines stored, and only warn logged", events, out.String())
	}
	if log.Enabled(t.Context(), slog.LevelDebug) || !log.Enabled(t.Context(), slog.LevelInfo) {
		t.Error("Enabled must be false for debug and true for info when the wrapped handler starts at warn")
	}
	out.Reset()
	e = NewEvents(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}))
	slog.New(e).Debug("d")
	if events, _, _, _ := e.ring.after(0, maxKept); events != nil || !strings.Contains(out.String(), "msg=d") {
		t.Errorf("stored %v and logged %q; want the debug line logged but not stored", events, out.String())
	}
}

func TestEventRingReportsGaps(t *testing.T) {
	r := newRing(time.Unix(1000, 0))
	const first = 1000_000_000
	add := func(n int) {
		for range n {
			r.add(api.Event{Time: time.Unix(2000, 0), Level: api.LevelInfo, Message: "x"})
		}
	}
	check := func(after uint64, n int, from uint64, count int, lost uint64) {
		t.Helper()
		events, last, gone, _ := r.after(after, n)
		if len(events) != count || gone != lost {
			t.Fatalf("after(%d) returned %d events and the gap %d, want %d and %d", after, len(events), gone, count, lost)
		}
		for i, e := range events {
			if e.ID != from+uint64(i) {
				t.Fatalf("after(%d): event %d has the ID %d, want %d", after, i, e.ID, from+uint64(i))
			}
		}
		if want := from + uint64(count) - 1; last != want {
			t.Errorf("after(%d) returned the resume ID %d, want %d", after, last, want)
		}
	}
	check(0, 10, first, 0, 0)
	check(first-1, 10, first, 0, 0)
	check(7, 10, first, 0, first-1)        // an ID from an earlier process
	check(first+99, 10, first, 0, first-1) // an ID from a process whose clock was ahead
	add(3)
	check(0, 10, first, 3, 0)
	check(0, 2, first, 2, 0)
	check(first+1, 10, first+2, 1, 0)
	check(first+2, 10, first+3, 0, 0)
	check(first+3, 10, first, 3, first-1)
	add(maxKept - 3)
	check(0, 10_000, first, maxKept, 0)
	add(5)
	check(0, 10_000, first+5, maxKept, 0)
	check(first+3, 10_000, first+5, maxKept, first+4)
	check(first+4, 10_000, first+5, maxKept, 0)
	check(math.MaxUint64, 1, first+5, 1, first+4)
}

// reader is an http.ResponseWriter that separates flushed from unflushed output.
type reader struct {
	mu            sync.Mutex // guards written and read
	written, read strings.Builder
}

func (r *reader) Header() http.Header { return http.Header{} }
func (r *reader) WriteHeader(int)     {}

func (r *reader) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.written.Write(b)
}

func (r *reader) Flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.read.WriteString(r.written.String())
	r.written.Reset()
}

// follow streams events until the test ends. text returns the output flushed so far.
func follow(t *testing.T, e *Events, after uint64) (text func() string) {
	r := new(reader)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan bool)
	go func() {
		stream(ctx, r, e, after, true)
		close(done)
	}()
	t.Cleanup(func() { cancel(); <-done })
	return func() string {
		synctest.Wait() // until the stream blocks
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.read.String()
	}
}

func TestStreamSendsHistoryNewEventsAndHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := NewEvents(slog.DiscardHandler)
		log := slog.New(e)
		log.Info("first", "n", 1)
		text := follow(t, e, 0)
		want := "id: 946684800000000\ndata: {\"id\":946684800000000,\"time\":\"2000-01-01T00:00:00Z\",\"level\":\"info\",\"message\":\"first\",\"attrs\":{\"n\":1}}\n\n"
		if got := text(); got != want {
			t.Errorf("initial stream = %q, want %q", got, want)
		}
		log.Warn("line\nfeed")
		if got := strings.TrimPrefix(text(), want); !strings.HasPrefix(got, "id: 946684800000001\ndata: {") || !strings.Contains(got, `line\nfeed`) || strings.Count(got, "\n") != 3 {
			t.Errorf("stream after a message with a line feed = %q, want one event with the next ID and the line feed escaped", got)
		}
		before := text()
		time.Sleep(heartbeat - time.Nanosecond)
		if text() != before {
			t.Errorf("stream just before the first heartbeat = %q, want it unchanged: %q", text(), before)
		}
		time.Sleep(heartbeat + time.Nanosecond)
		if got := strings.TrimPrefix(text(), before); got != ":\n\n:\n\n" {
			t.Errorf("stream after two heartbeat intervals = %q, want two comment lines", got)
		}
	})
}

func TestLaggingStreamGetsGapEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := NewEvents(slog.DiscardHandler)
		first := e.ring.first
		for i := range maxKept + 10 {
			slog.New(e).Info(fmt.Sprint("line ", i))
		}
		text := follow(t, e, first+3)()
		head, _, _ := strings.Cut(text, "line 10\"")
		if want := fmt.Sprintf("id: %d\nevent: gap\ndata: {\"id\":%d,", first+9, first+9); !strings.HasPrefix(text, want) || strings.Count(head, "\nevent: ") != 1 {
			t.Errorf("lagging stream = %.300q, want one gap event that begins with %q", text, want)
		}
		if n := strings.Count(text, "id: "); n != maxKept+1 {
			t.Errorf("the lagging stream has %d events, want %d", n, maxKept+1)
		}
		if again := follow(t, e, first+9)(); strings.Contains(again, "event: gap") || strings.Count(again, "id: ") != maxKept {
			t.Errorf("stream resumed after the gap = %.300q, want %d events and no gap", again, maxKept)
		}
		if ahead := follow(t, e, math.MaxUint64)(); strings.Count(ahead, "event: gap") != 1 || strings.Count(ahead, "id: ") != maxKept+1 {
			t.Errorf("stream resumed from an unknown ID = %.300q, want one gap and %d events", ahead, maxKept)
		}
	})
}

func TestEventStreamEndsWithoutFollow(t *testing.T) {
	f := new(fake)
	s := New(f.options())
	for i := range 200 {
		slog.New(f.events).Info(fmt.Sprint("line ", i))
	}
	w := call(s, "GET", "/api/v1/events?follow=false", "")
	if w.Code != 200 || w.Header().Get("Content-Type") != "text/event-stream" || strings.Count(w.Body.String(), "data: ") != 200 {
		t.Errorf("GET /events?follow=false: %d %.300s; want 200 and a stream of 200 events", w.Code, w.Body)
	}
	if len(s.streams) != 0 {
		t.Error("the finished stream did not release its slot")
	}
}

func TestOpenStreamsAreLimited(t *testing.T) {
	s := New(options())
	for range maxStreams {
		s.streams <- struct{}{}
	}
	w := call(s, "GET", "/api/v1/events?follow=false", "")
	if p := problem(t, w.Code, w.Header(), w.Body.String()); w.Code != 503 || p.Code != api.CodeTooManyStreams {
		t.Errorf("GET /events at the stream limit: %d %s; want 503 %s", w.Code, w.Body, api.CodeTooManyStreams)
	}
	<-s.streams
	if w := call(s, "GET", "/api/v1/events?follow=false", ""); w.Code != 200 {
		t.Errorf("GET /events after a slot was released: %d %s; want 200", w.Code, w.Body)
	}
}
