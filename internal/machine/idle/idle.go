// Package idle slows periodic work down while the process has little to do.
//
// Waking a Go process costs several thread switches, however little it then does. So timers fire at
// multiples of their interval, which lets them share wake-ups. They fire only once per [LightPeriod]
// while traffic is light, and once per [Period] while nothing happens.
//
// A failure of the local store, or the start of a problem, can be noticed that much later. Health checks,
// timeouts, gossip, node sources and the lease keep their pace, so that crashes are noticed in time. A single
// scheduler thread would save a little more, but all background work would then share one CPU.
package idle

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// After is how long the process keeps a level after that was noted.
	After = 5 * time.Second
	// LightPeriod is the least interval of timers while traffic is light.
	LightPeriod = 5 * time.Second
	// Period is the least interval of timers while the process is idle.
	Period = 20 * time.Second

	// lightEvents is the number of events in a second up to which traffic is light.
	lightEvents = 200
)

// Level is how much a process or a task has to do.
type Level int32

const (
	Idle  Level = iota
	Light       // a few quick requests, which leave only counts and statistics to collect
	Active
)

// Activity records the level of the process. It is safe for concurrent use. A nil Activity is
// always active.
type Activity struct {
	start  time.Time
	until  [Active + 1]atomic.Int64 // when each level ends, relative to start
	lowest atomic.Int32             // no timer has a lower level; cleared before until is checked, so that note misses no timer
	second atomic.Int64             // the second that events counts
	events atomic.Int64

	mu     sync.Mutex
	slowed map[*Timer]Level
}

// New returns an Activity that begins as active.
func New() *Activity { return newActivity(After) }

func newActivity(until time.Duration) *Activity {
	a := &Activity{start: time.Now(), slowed: map[*Timer]Level{}}
	a.until[Active].Store(int64(until))
	return a
}

// Note records that something has happened. It takes a lock only if it raises the level.
func (a *Activity) Note() {
	if a != nil {
		a.note(Active, time.Since(a.start))
	}
}

// NoteTraffic is like Note, for events of quick and successful requests. Only many of them make the
// process active. a must not be nil.
func (a *Activity) NoteTraffic(events int) {
	now := time.Since(a.start)
	if second := int64(now / time.Second); a.second.Swap(second) != second {
		a.events.Store(0)
	}
	if a.events.Add(int64(events)) > lightEvents {
		a.note(Active, now)
	} else {
		a.note(Light, now)
	}
}

func (a *Activity) note(level Level, now time.Duration) {
	a.until[level].Store(int64(now + After))
	if Level(a.lowest.Load()) >= level {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lowest.Store(int32(level))
	for t, was := range a.slowed {
		if was < level {
			t.wake()
		}
	}
}

// NotedWithin reports whether anything was noted in the last d.
func (a *Activity) NotedWithin(d time.Duration) bool {
	if a == nil {
		return true
	}
	noted := time.Duration(max(a.until[Light].Load(), a.until[Active].Load())) - After
	return time.Since(a.start)-noted <= d
}

func (a *Activity) level() Level {
	level := Active
	for now := int64(time.Since(a.start)); level > Idle && now >= a.until[level].Load(); {
		level--
	}
	return level
}

// Every calls f at the given interval, or less often unless the process is active, until ctx is done.
func (a *Activity) Every(ctx context.Context, interval time.Duration, f func()) {
	t := a.NewTimer(interval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			f()
			t.Next(false)
		}
	}
}

// Timer schedules one periodic task. After each receive from C, the task must call Next.
type Timer struct {
	C <-chan time.Time
	// Prompt keeps the interval while traffic is light, for work that a single request may need.
	Prompt bool

	activity *Activity
	timer    *time.Timer
	interval time.Duration
}

// NewTimer returns a Timer that first fires within interval.
func (a *Activity) NewTimer(interval time.Duration) *Timer {
	if a == nil {
		a = newActivity(math.MaxInt64)
	}
	timer := time.NewTimer(a.untilMultiple(interval))
	return &Timer{C: timer.C, activity: a, timer: timer, interval: interval}
}

// untilMultiple returns the time until the next multiple of d.
func (a *Activity) untilMultiple(d time.Duration) time.Duration { return d - time.Since(a.start)%d }

// Next schedules the next run. A task that is busy keeps its interval even if the process is idle.
func (t *Timer) Next(busy bool) {
	if busy {
		t.NextAt(Active)
	} else {
		t.NextAt(Idle)
	}
}

// NextAt schedules the next run for the higher of the task's level and that of the process, and
// returns that level. If the process exceeds it meanwhile, the timer fires within its interval.
func (t *Timer) NextAt(level Level) Level {
	a := t.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	lowest := a.lowest.Swap(int32(Idle))
	level = max(level, a.level())
	a.lowest.Store(min(lowest, int32(level)))
	switch {
	case level == Idle:
		a.slowed[t] = level
		t.timer.Reset(a.untilMultiple(max(Period, t.interval)))
	case level == Light && !t.Prompt:
		a.slowed[t] = level
		t.timer.Reset(a.untilMultiple(max(LightPeriod, t.interval)))
	default:
		t.wake()
	}
	return level
}

// Wake returns this timer to its interval, if it has slowed down.
func (t *Timer) Wake() {
	t.activity.mu.Lock()
	defer t.activity.mu.Unlock()
	if _, ok := t.activity.slowed[t]; ok {
		t.wake()
	}
}

func (t *Timer) wake() {
	delete(t.activity.slowed, t)
	t.timer.Reset(t.activity.untilMultiple(t.interval))
}

// Stop stops the timer for good.
func (t *Timer) Stop() {
	t.activity.mu.Lock()
	defer t.activity.mu.Unlock()
	delete(t.activity.slowed, t)
	t.timer.Stop()
}
