package view

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/problems"
	"roost/internal/core"
)

const (
	maxEvents = 20
	// searchedEvents is the number of events among which those worth showing are chosen.
	searchedEvents = 512
	maxText        = 240 // maximum bytes of an event's text, or of a reason in the headline
)

// startUp is how long after the start info events describe the start itself.
const startUp = 2 * time.Second

// recentEvents returns the events that an operator needs to understand the present state. 'roost
// events' shows all of them.
func (s *scene) recentEvents() []api.EventLine {
	all := []api.EventLine{}
	serving := s.servingSince()
	for i := 0; i < len(s.events) && len(all) < maxEvents; i++ {
		if e := &s.events[i]; !isRoutine(e, serving) && s.concerns(e) {
			all = append(all, api.EventLine{Time: e.Time, Level: e.Level, Text: shorten(s.eventText(e.Message, e.Attrs))})
		}
	}
	if len(all) < maxEvents && len(s.events) < searchedEvents && !s.status.Started.IsZero() {
		started := api.EventLine{Time: s.status.Started.UTC(), Level: api.LevelInfo, Text: strings.TrimSpace("started Roost " + s.status.Version)}
		all = append(all, started)
	}
	return all
}

// servingSince returns when the proxy started. Joining a cluster can delay that by several seconds.
func (s *scene) servingSince() time.Time {
	for i := range s.events {
		if e := &s.events[i]; e.Tag.Kind == api.EventServing {
			return e.Time
		}
	}
	return s.status.Started
}

// isRoutine reports whether an event belongs to the start, or is one that any client or viewer
// causes.
func isRoutine(e *api.Event, serving time.Time) bool {
	switch e.Tag.Kind {
	case api.EventRoutine:
		return true
	case api.EventRequested:
		return false
	}
	return e.Level == api.LevelInfo && e.Time.Sub(serving) < startUp
}

// concerns reports whether an event belongs on this screen. That of a service has only the
// service's own events.
func (s *scene) concerns(e *api.Event) bool {
	if s.screen.Service == "" || e.Tag.Service == s.screen.Service {
		return true
	}
	var attrs struct{ Service core.ServiceID }
	return json.Unmarshal(e.Attrs, &attrs) == nil && attrs.Service == s.screen.Service
}

// eventText formats a log message and its attributes as one line.
func (s *scene) eventText(text string, attributes json.RawMessage) string {
	var attrs map[string]json.RawMessage
	json.Unmarshal(attributes, &attrs) // on error, only the message is shown
	take := func(name string) string {
		value := string(attrs[name])
		json.Unmarshal(attrs[name], &value) // values other than strings stay as JSON
		delete(attrs, name)
		return value
	}
	if rest, ok := strings.CutPrefix(text, "node "); ok && attrs["node"] != nil {
		text = take("node") + " " + rest
		delete(attrs, "address")
	}
	pool := take("pool")
	if pool != "" && pool != string(s.pool.ID) {
		text = "pool " + pool + ": " + text
	}
	for _, name := range []string{"what", "reason", "error", "note"} {
		if value := take(name); value != "" {
			text += ": " + s.hideKey(core.PoolID(pool), problems.PlainReason(value))
		}
	}
	if tenant := take("tenant"); tenant != "" && !s.hider(core.PoolID(pool))(tenant) {
		text = strings.Replace(text, "tenant", "tenant "+strconv.Quote(tenant), 1)
	}
	var details []string
	for _, name := range slices.Sorted(maps.Keys(attrs)) {
		if !slices.Contains([]string{"epoch", "digest", "revision", "slots", "health", "was_health", "admin_state", "key", "key_prefix", "expires", "read_only"}, name) {
			details = append(details, name+" "+take(name))
		}
	}
	if details != nil {
		text = fmt.Sprintf("%s (%s)", text, strings.Join(details, ", "))
	}
	return text
}

// hideKey removes the key from a text about a pin in a pool, if that key must not be shown.
func (s *scene) hideKey(pool core.PoolID, text string) string {
	before, _, _ := strings.Cut(text, `"`)
	key, err := strconv.QuotedPrefix(text[len(before):])
	if err != nil || (!strings.HasSuffix(before, "key ") && !strings.HasSuffix(before, "pin ")) {
		return text
	}
	if name, _ := strconv.Unquote(key); !s.hider(pool)(name) { // QuotedPrefix has checked the syntax
		return text
	}
	return strings.NewReplacer("key "+key, "a key", key, "of a key").Replace(text)
}

func shorten(text string) string {
	if len(text) > maxText {
		return strings.ToValidUTF8(text[:maxText], "") + "…"
	}
	return text
}
