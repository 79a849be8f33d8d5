package view

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"roost"
	"roost/internal/admin/api"
)

const (
	maxEvents = 20
	maxText   = 240 // maximum bytes of an event's text, or of a reason in the headline
)

func (s *scene) recentEvents() []api.Happening {
	all := make([]api.Happening, len(s.events))
	for i, e := range s.events {
		all[i] = api.Happening{Time: e.Time, Level: e.Level, Text: shorten(s.eventText(e.Message, e.Attrs))}
	}
	return all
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
	if pool := take("pool"); pool != "" && pool != string(s.pool.ID) {
		text = "pool " + pool + ": " + text
	}
	for _, name := range []string{"what", "reason", "error", "note"} {
		if value := take(name); value != "" {
			text += ": " + s.hideKey(plainReason(value))
		}
	}
	var details []string
	for _, name := range slices.Sorted(maps.Keys(attrs)) {
		if !slices.Contains([]string{"epoch", "digest", "revision", "slots", "health", "was", "was_health", "admin_state", "key", "expires", "read_only"}, name) {
			details = append(details, name+" "+take(name))
		}
	}
	if details != nil {
		text = fmt.Sprintf("%s (%s)", text, strings.Join(details, ", "))
	}
	return text
}

// hideKey removes the key from a log line about a pin, since the log does not record whether the
// key is secret.
func (s *scene) hideKey(text string) string {
	before, _, _ := strings.Cut(text, `"`)
	key, err := strconv.QuotedPrefix(text[len(before):])
	if err != nil || s.showKeys == roost.ShowKeysAll || !strings.HasSuffix(before, "key ") && !strings.HasSuffix(before, "pin ") {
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
