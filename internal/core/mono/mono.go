// Package mono provides the monotonic clock on which a process measures all durations.
//
// The time of day can jump: NTP corrects a host that booted without a battery clock, an operator sets
// the date, or a suspended host resumes. A [Time] is not affected, but it has no meaning in another
// process. Convert it with the current [Offset] where it enters or leaves the process: in files, gossip,
// logs, headers and the API. Times of day have the type [time.Time], or are plain Unix times in formats.
//
// As with package time, packages that make decisions use the types but do not read the clock.
package mono

import (
	"errors"
	"math"
	"sync/atomic"
	"time"
)

// Time is a reading of the monotonic clock, in nanoseconds. Times are compared with the usual operators.
// The zero value is decades before any reading, so it can stand for "long ago" or "not set".
type Time int64

// Never is later than any reading.
const Never Time = math.MaxInt64

// Add returns t+d.
func (t Time) Add(d time.Duration) Time { return t + Time(d) }

// Sub returns the duration t-u.
func (t Time) Sub(u Time) time.Duration { return time.Duration(t - u) }

// Milliseconds returns t in milliseconds, for words that pack a time with other values.
func (t Time) Milliseconds() int64 { return int64(t) / int64(time.Millisecond) }

// MarshalJSON always fails, so that a Time cannot leave the process by accident.
func (Time) MarshalJSON() ([]byte, error) {
	return nil, errors.New("a monotonic time must be converted to the time of day first")
}

// Atomic is a Time that several goroutines share.
type Atomic struct{ nanos atomic.Int64 }

// Load returns the time.
func (a *Atomic) Load() Time { return Time(a.nanos.Load()) }

// Store sets the time.
func (a *Atomic) Store(t Time) { a.nanos.Store(int64(t)) }

// Add adds d to the time.
func (a *Atomic) Add(d time.Duration) { a.nanos.Add(int64(d)) }

// CompareAndSwap sets the time to next if it is old, and reports whether it did.
func (a *Atomic) CompareAndSwap(old, next Time) bool {
	return a.nanos.CompareAndSwap(int64(old), int64(next))
}

// Offset is the Unix time minus the monotonic time. It changes when the time of day is set.
type Offset time.Duration

// UnixNano returns the time of day at t, in Unix nanoseconds.
func (o Offset) UnixNano(t Time) int64 { return int64(t) + int64(o) }

// Unix returns the time of day at t, in Unix seconds.
func (o Offset) Unix(t Time) int64 { return o.UnixNano(t) / int64(time.Second) }

// UTC returns the time of day at t. For the zero Time, it returns the Unix epoch.
func (o Offset) UTC(t Time) time.Time {
	if t == 0 {
		return time.Unix(0, 0).UTC()
	}
	return time.Unix(0, o.UnixNano(t)).UTC()
}

// FromUnixNano returns the Time at a time of day, or Never if that is out of range.
func (o Offset) FromUnixNano(nanos int64) Time {
	if o < 0 && nanos > math.MaxInt64+int64(o) {
		return Never
	}
	return Time(nanos - int64(o))
}
