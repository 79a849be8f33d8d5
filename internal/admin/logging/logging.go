// Package logging writes the log that operators read. Its level and format change while loggers use it.
//
// Guarantee: logging blocks for a second at most, once. Standard error may be a pipe that is full because its reader has stopped, and
// health, changes and the end of the process all log.
//
// Trap: while a line is not taken, those that follow are dropped. The next one that is written says how many.
package logging

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"roost"
)

// Handler is a slog.Handler.
type Handler struct {
	out     *output
	current *atomic.Pointer[slog.Handler]
	with    []func(slog.Handler) slog.Handler // what With added to it, in order
}

// New writes to w in the way that l says. nil: nothing is written.
func New(w io.Writer, l roost.Log) *Handler {
	if w == nil {
		w = io.Discard
	}
	h := &Handler{out: &output{w: w}, current: &atomic.Pointer[slog.Handler]{}}
	h.Configure(l)
	return h
}

// Configure changes level and format.
func (h *Handler) Configure(l roost.Log) {
	opts := &slog.HandlerOptions{}
	var level slog.Level // info, also for the zero Log; config has validated the others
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
		dropped := slog.NewRecord(r.Time, slog.LevelWarn, "lines of this log are lost: nobody took them in time", 0)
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

// output lets one line through at a time, whichever handler wrote it.
type output struct {
	w       io.Writer
	mu      sync.Mutex      // guards the two below, and w as long as nothing is late
	late    <-chan struct{} // closed when a line that was not waited for any longer is written; nil: there is none
	dropped int             // lines since then
}

// lineLimit is how long a line may take. A disk that writes at all takes milliseconds.
const lineLimit = time.Second

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.late != nil { // takeDropped ends that: a line that came before it could say so would hide what is lost
		o.dropped++
		return len(b), nil
	}
	line, done := bytes.Clone(b), make(chan struct{})
	go func() { // a system's write cannot be called off; one that never ends is left to the end of the process
		defer close(done)
		o.w.Write(line) // there is nowhere to tell that a log cannot be written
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

// takeDropped returns, once lines are written again, how many were not, and forgets it.
func (o *output) takeDropped() (n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	select {
	case <-o.late:
		o.late = nil
	default:
	}
	if o.late == nil {
		n, o.dropped = o.dropped, 0
	}
	return n
}
