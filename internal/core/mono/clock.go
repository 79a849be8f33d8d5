package mono

import "time"

// minOrigin keeps readings far from zero on a host that boots in 1970.
const minOrigin = Time(30 * 365 * 24 * time.Hour)

// The clock starts at the Unix time of the process's start, which keeps readings legible in tests and
// under a fake clock.
var (
	started = time.Now()
	origin  = max(Time(started.UnixNano()), minOrigin)
)

// A Clock returns the current time and offset. [Read] is the system's clock.
type Clock func() (Time, Offset)

// Now returns the current time of c.
func (c Clock) Now() Time {
	now, _ := c()
	return now
}

// Now returns the current time.
func Now() Time { return origin.Add(time.Since(started)) }

// Read returns the current time and offset.
func Read() (Time, Offset) {
	t := time.Now()
	now := Of(t)
	// The system's two clocks are read one after the other. Rounding hides the varying gap.
	return now, Offset(time.Duration(t.UnixNano() - int64(now)).Round(time.Millisecond))
}

// CurrentOffset returns the current offset.
func CurrentOffset() Offset {
	_, offset := Read()
	return offset
}

// Of returns the Time of a result of [time.Now]. It needs the monotonic reading in t, which is lost in
// encoding and in methods such as UTC and Round.
func Of(t time.Time) Time { return origin.Add(t.Sub(started)) }
