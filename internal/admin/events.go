package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/logtag"
	"roost/internal/core"
)

const (
	// maxKept is the number of events retained for later readers. A balancer logs a few hundred
	// lines in a bad hour.
	maxKept = 1024
	// maxMessage and maxAttrs limit the size of one event in bytes, so that the retained events use
	// at most a few MiB.
	maxMessage = 1 << 10
	maxAttrs   = 8 << 10
	// maxGroupMoves is the number of moves of small groups that become events. It applies anew an hour after
	// the last of them. The log has the others too.
	maxGroupMoves = 200
)

// Events is a slog.Handler that wraps another handler and retains the latest records of level info
// and above for the API's event stream. Derived handlers share the same ring buffer.
type Events struct {
	next   slog.Handler
	ring   *ring
	scopes []scope // outermost first
}

// scope records one call of WithGroup or WithAttrs. Exactly one field is set.
type scope struct {
	group string
	attrs []slog.Attr
}

// NewEvents returns an Events handler that forwards records to next.
func NewEvents(next slog.Handler) *Events {
	return &Events{next: next, ring: newRing(time.Now())}
}

// Enabled reports whether the wrapped handler or the ring buffer accepts records of a level.
func (e *Events) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo || e.next.Enabled(ctx, level)
}

// Handle retains a record and forwards it if the wrapped handler accepts its level. It returns the
// wrapped handler's error.
func (e *Events) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelInfo && e.ring.admits(r) {
		e.ring.add(api.Event{Time: r.Time.UTC(), Level: levelName(r.Level), Message: truncate(r.Message), Attrs: e.attrs(r), Tag: logtag.Of(ctx, r.Message)})
	}
	if !e.next.Enabled(ctx, r.Level) {
		return nil
	}
	return e.next.Handle(ctx, r)
}

// WithAttrs returns a handler that adds attrs to every record.
func (e *Events) WithAttrs(attrs []slog.Attr) slog.Handler {
	if len(attrs) == 0 {
		return e
	}
	return &Events{e.next.WithAttrs(attrs), e.ring, append(slices.Clip(e.scopes), scope{attrs: attrs})}
}

// WithGroup returns a handler that puts subsequent attributes in the named group.
func (e *Events) WithGroup(name string) slog.Handler {
	if name == "" {
		return e
	}
	return &Events{e.next.WithGroup(name), e.ring, append(slices.Clip(e.scopes), scope{group: name})}
}

// Latest returns up to n events, the latest first.
func (e *Events) Latest(n int) []api.Event {
	r := e.ring
	r.mu.Lock()
	defer r.mu.Unlock()
	events := make([]api.Event, min(uint64(n), maxKept, r.next-r.first))
	for i := range events {
		events[i] = r.events[(r.next-1-uint64(i))%maxKept]
	}
	return events
}

// attrs returns the attributes of r as one JSON object.
func (e *Events) attrs(r slog.Record) json.RawMessage {
	whole := map[string]any{}
	in := whole
	for _, s := range e.scopes {
		if s.group != "" {
			in = subObject(in, s.group)
		}
		for _, a := range s.attrs {
			setAttr(in, a)
		}
	}
	r.Attrs(func(a slog.Attr) bool {
		setAttr(in, a)
		return true
	})
	prune(whole)
	text, err := json.Marshal(whole)
	if err != nil { // setAttr stores only values that can be marshaled
		panic(err)
	}
	if len(text) > maxAttrs {
		text = fmt.Appendf(nil, `{"left_out":"%d bytes of attributes; see the log"}`, len(text))
	}
	return text
}

// setAttr adds an attribute to an object as slog's built-in handlers do: it omits empty attributes,
// turns groups into objects, and inlines unnamed groups.
func setAttr(in map[string]any, a slog.Attr) {
	v := a.Value.Resolve()
	if a.Key == "" && v.Kind() != slog.KindGroup {
		return
	}
	switch v.Kind() {
	case slog.KindGroup:
		if a.Key != "" {
			in = subObject(in, a.Key)
		}
		for _, inner := range v.Group() {
			setAttr(in, inner)
		}
	case slog.KindInt64:
		in[a.Key] = v.Int64()
	case slog.KindUint64:
		in[a.Key] = v.Uint64()
	case slog.KindBool:
		in[a.Key] = v.Bool()
	default:
		in[a.Key] = toJSONValue(v)
	}
}

// toJSONValue converts a value other than an integer, bool or group to JSON if possible, and
// otherwise to a string.
func toJSONValue(v slog.Value) (out any) {
	defer func() { // like slog's handlers, tolerate methods that panic on a nil receiver
		if bug := recover(); bug != nil {
			out = fmt.Sprintf("!PANIC: %v", bug)
		}
	}()
	switch v.Kind() {
	case slog.KindString, slog.KindDuration:
		return v.String()
	case slog.KindTime:
		return v.Time().Format(time.RFC3339Nano)
	}
	if err, ok := v.Any().(error); ok {
		return err.Error()
	}
	if text, err := json.Marshal(v.Any()); err == nil {
		return json.RawMessage(text)
	}
	return v.String()
}

// subObject returns the nested object in[name], creating it if necessary.
func subObject(in map[string]any, name string) map[string]any {
	inner, ok := in[name].(map[string]any)
	if !ok {
		inner = map[string]any{}
		in[name] = inner
	}
	return inner
}

// prune removes groups that are empty.
func prune(in map[string]any) {
	for name, v := range in {
		if inner, ok := v.(map[string]any); ok {
			prune(inner)
			if len(inner) == 0 {
				delete(in, name)
			}
		}
	}
}

func truncate(s string) string {
	if len(s) > maxMessage {
		return s[:maxMessage] + "…"
	}
	return s
}

// ring holds the latest events. IDs are consecutive and start at the process's start time in Unix
// microseconds, so they keep increasing across restarts.
type ring struct {
	mu     sync.Mutex // guards all below
	first  uint64     // ID of the first event since startup
	next   uint64     // ID of the next event
	events [maxKept]api.Event
	added  chan struct{} // closed and replaced when an event is added
	counts map[string]uint64

	groupMoves   int // counted against maxGroupMoves
	groupMovedAt time.Time
}

func newRing(start time.Time) *ring {
	id := uint64(max(start.UnixMicro(), 2)) // keep id-1 nonzero
	return &ring{first: id, next: id, added: make(chan struct{}), counts: map[string]uint64{}}
}

// admits reports whether a record becomes an event. It keeps the moves of many small groups from displacing all other events.
func (r *ring) admits(record slog.Record) bool {
	if record.Message != core.GroupMovedMessage {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if record.Time.Sub(r.groupMovedAt) >= time.Hour {
		r.groupMoves = 0
	}
	if r.groupMoves == maxGroupMoves {
		return false
	}
	r.groupMoves++
	r.groupMovedAt = record.Time
	return true
}

func (r *ring) add(e api.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e.ID = r.next
	r.events[r.next%maxKept] = e
	r.next++
	r.counts[e.Level]++
	close(r.added)
	r.added = make(chan struct{})
}

func levelName(l slog.Level) string {
	switch {
	case l >= slog.LevelError:
		return "error"
	case l >= slog.LevelWarn:
		return "warn"
	}
	return "info"
}

// after returns up to n retained events that follow id, or the oldest events if id is 0. last is
// the ID to pass to the next call, and added is closed when a new event arrives. If events after id
// were overwritten or belonged to another process, lost is the ID of the last missing event;
// otherwise it is 0.
func (r *ring) after(id uint64, n int) (events []api.Event, last, lost uint64, added <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	from := max(r.first, r.next-min(r.next, maxKept))
	switch {
	case id == 0:
	case id+1 < from, id >= r.next: // the latter: from a process whose clock was ahead
		lost = from - 1
	default:
		from = id + 1
	}
	for ; from < r.next && len(events) < n; from++ {
		events = append(events, r.events[from%maxKept])
	}
	return events, from - 1, lost, r.added
}

// levelCounts returns the number of events since startup, by level.
func (r *ring) levelCounts() map[string]uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.counts)
}
