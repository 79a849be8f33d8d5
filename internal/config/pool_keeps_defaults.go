package config

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/format/human"
)

// keepsDefault is the default of one setting in the pools that keep a certain kind of state.
type keepsDefault struct {
	keeps core.Keeps
	name  string // path of the setting within the pool
	set   func(*core.Pool)
	text  func(*core.Pool) string // formats the pool's value
}

// keepsDefaults returns the defaults that replace those in the settings' declarations. The result
// is read-only.
var keepsDefaults = sync.OnceValue(newKeepsDefaults)

func newKeepsDefaults() []keepsDefault {
	const (
		sessions      = core.KeepsSessions
		conversations = core.KeepsConversations
	)
	remember := func(p *core.Pool) *time.Duration { return &p.Settings.Remember }
	return []keepsDefault{
		// Java servers end a session after this time, and PHP a little earlier.
		durationDefault(sessions, "remember", 30*time.Minute, remember),

		// This is longer than most pauses between turns. A server evicts its cache soon after.
		durationDefault(conversations, "remember", 10*time.Minute, remember),
		// Without streaming, the response begins when the generation ends. The clients of OpenAI and
		// Anthropic wait this long.
		durationDefault(conversations, "limits.head_timeout", 10*time.Minute, func(p *core.Pool) *time.Duration { return &p.Settings.HeadTimeout }),
		// A stream may be silent until a long prompt has been processed.
		durationDefault(conversations, "limits.body_timeout", 5*time.Minute, func(p *core.Pool) *time.Duration { return &p.Settings.BodyTimeout }),
		// A slot becomes free only when a generation ends.
		countDefault(conversations, "queue.length", 1024, func(p *core.Pool) *int { return &p.Settings.QueueLen }),
		durationDefault(conversations, "queue.timeout", 2*time.Minute, func(p *core.Pool) *time.Duration { return &p.Settings.QueueTimeout }),
		// SGLang's /health generates a token, which takes at least a second, and longer under load.
		durationDefault(conversations, "health.interval", 5*time.Second, func(p *core.Pool) *time.Duration { return &p.Health.Interval }),
		durationDefault(conversations, "health.timeout", 5*time.Second, func(p *core.Pool) *time.Duration { return &p.Health.Timeout }),
		// With the longer interval, a second check would leave a ready server idle for too long.
		countDefault(conversations, "health.rise", 1, func(p *core.Pool) *int { return &p.Health.Rise }),

		// No other node stands in, so an ejection would only prolong the outage.
		durationDefault(core.KeepsData, "health.eject", 0, func(p *core.Pool) *time.Duration { return &p.Health.Eject }),
	}
}

func durationDefault(keeps core.Keeps, name string, value time.Duration, field func(*core.Pool) *time.Duration) keepsDefault {
	return keepsDefault{keeps, name, func(p *core.Pool) { *field(p) = value }, func(p *core.Pool) string { return human.DurationExact(*field(p)) }}
}

func countDefault(keeps core.Keeps, name string, value int, field func(*core.Pool) *int) keepsDefault {
	return keepsDefault{keeps, name, func(p *core.Pool) { *field(p) = value }, func(p *core.Pool) string { return strconv.Itoa(*field(p)) }}
}

// setKeepsDefaults gives a pool the defaults of what it keeps, except for the settings in written.
func setKeepsDefaults(p *core.Pool, written []string) {
	for _, def := range keepsDefaults() {
		if def.keeps == p.Settings.Keeps && !slices.Contains(written, def.name) {
			def.set(p)
		}
	}
	p.Settings.NoSpread = p.Settings.NoSpread || p.Settings.Keeps == core.KeepsSessions
	if !slices.Contains(written, "health.timeout") && !p.Settings.Keeps.HasOwners() {
		p.Health.Timeout = min(p.Health.Timeout, p.Health.Interval)
	}
}

// writtenKeepsDefaults returns those settings in the block of a pool whose defaults depend on what the pool keeps.
func writtenKeepsDefaults(pool value) (written []string) {
	for _, name := range []string{"spread", "new_keys"} {
		if pool.contains(name) {
			written = append(written, name)
		}
	}
	for _, def := range keepsDefaults() {
		if pool.contains(def.name) && !slices.Contains(written, def.name) {
			written = append(written, def.name)
		}
	}
	return written
}
