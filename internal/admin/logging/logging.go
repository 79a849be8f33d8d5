// Package logging writes the operator log. Its level and format can be changed while loggers are in
// use.
//
// Standard error may be a full pipe whose reader has stopped, and health checks, changes and
// shutdown all log. A stalled write therefore blocks logging only once, for at most a second. Later
// lines are dropped until that write completes, and the number of dropped lines is then logged.
package logging

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
)

// Handler is a slog.Handler.
type Handler struct {
	out     *output
	current *atomic.Pointer[slog.Handler]
	with    []func(slog.Handler) slog.Handler // WithAttrs and WithGroup calls, in order
}

// New returns a Handler that writes to w with the settings l. If w is nil, output is discarded.
func New(w io.Writer, l core.Log) *Handler {
	if w == nil {
		w = io.Discard
	}
	h := &Handler{out: &output{w: w}, current: &atomic.Pointer[slog.Handler]{}}
	h.Configure(l)
	return h
}

// Configure changes level and format.
func (h *Handler) Configure(l core.Log) {
	opts := &slog.HandlerOptions{}
	var level slog.Level // defaults to info; package config has validated l.Level
	if level.UnmarshalText([]byte(l.Level)) == nil {
		opts.Level = level
	}
	var next slog.Handler = slog.NewTextHandler(h.out, opts)
	if l.Format == "json" {
		next = slog.NewJSONHandler(h.out, opts)
	}
	h.current.Store(&next)
}

func (h *Handler) Enabled(ctx context.Context, l slog.Level) bool {
	return (*h.current.Load()).Enabled(ctx, l)
}

func (h *Handler) Handle(ctx context.Context, r slog.Record) error {
	next := *h.current.Load()
	if n := h.out.takeDropped(); n > 0 {
		dropped := slog.NewRecord(r.Time, slog.LevelWarn, "log lines were dropped because the log output was blocked", 0)
		dropped.Add("lines", n)
		next.Handle(ctx, dropped)
	}
	for _, add := range h.with {
		next = add(next)
	}
	return next.Handle(ctx, r)
}

func (h *Handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return h.and(func(next slog.Handler) slog.Handler { return next.WithAttrs(attrs) })
}

func (h *Handler) WithGroup(name string) slog.Handler {
	return h.and(func(next slog.Handler) slog.Handler { return next.WithGroup(name) })
}

func (h *Handler) and(add func(slog.Handler) slog.Handler) *Handler {
	return &Handler{out: h.out, current: h.current, with: append(h.with[:len(h.with):len(h.with)], add)}
}

// output serializes the writes of all handlers.
type output struct {
	w       io.Writer
	mu      sync.Mutex      // guards late and dropped, and w while late is nil
	late    <-chan struct{} // closed when a timed-out write completes; nil if there is none
	dropped int             // lines dropped since that write timed out
}

// lineLimit is the timeout for writing one line. A working disk takes milliseconds.
const lineLimit = time.Second

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	// Only takeDropped clears late, so that no line is written before the loss is reported.
	if o.late != nil {
		o.dropped++
		return len(b), nil
	}
	line := bytes.Clone(b)
	done := make(chan struct{})
	// A write system call cannot be canceled. If it never returns, the goroutine remains until
	// exit.
	go func() {
		defer close(done)
		o.w.Write(line) // there is nowhere to report a failure to log
	}()
	limit := time.NewTimer(lineLimit)
	defer limit.Stop()
	select {
	case <-done:
	case <-limit.C:
		o.late = done
	}
	return len(b), nil
}

// takeDropped returns the number of dropped lines and resets it. It returns 0 while a write is
// still stalled.
func (o *output) takeDropped() (n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	select {
	case <-o.late:
		o.late = nil
	default:
	}
	if o.late == nil {
		n = o.dropped
		o.dropped = 0
	}
	return n
}
