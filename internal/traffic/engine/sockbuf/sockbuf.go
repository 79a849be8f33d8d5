// Package sockbuf sizes the buffers of a socket by the rate at which data passes through it.
//
// Linux sizes a receive buffer by the most that was ever read in one round trip, and never shrinks it. Next to a node, a
// round trip is so short that a single large read counts as gigabytes a second, and the buffer grows to megabytes.
// It then fills up, however slowly the client reads. A [Meter] measures over a quarter of a second instead, so
// the buffers of all sockets grow with the total throughput, not with the number of transfers.
package sockbuf

import (
	"math"
	"time"

	"roost/internal/core/mono"
)

// Level is a size of buffers. Each has four times the size of the one below.
type Level uint8

const (
	Slow Level = 0
	Fast Level = 1 // allows the largest reads
	Top  Level = 2
)

const (
	// slowBuffer is Linux's default. A smaller window stalls on loopback, whose segments have 64 KiB.
	slowBuffer = 128 << 10
	// periodBits gives periods of 268 ms.
	periodBits = 28
	// FirstBytes is how much a socket carries before it needs limits, which cost a few system calls. One read of
	// that size hardly grows its receive buffer.
	FirstBytes = 20 << 10

	// From Distant on, a round trip is long enough for the kernel's own measurement, and any delay in the growth of the
	// receive buffer would slow transfers.
	Distant = time.Millisecond
)

// Buffer returns the size of the receive buffer.
func (l Level) Buffer() int { return slowBuffer << (2 * l) }

// Piece returns the most bytes that are read at once, and that may wait unsent in a socket.
func (l Level) Piece() int {
	if l == Slow {
		return 32 << 10
	}
	return l.Buffer() / 2
}

// threshold returns the bytes in one period from which a socket gets the level. It keeps the level down to half as many.
func (l Level) threshold() int {
	if l == Top {
		return 8 << 20 // more than the grown receive buffer of a slow reader absorbs
	}
	return l.Buffer()
}

// Meter measures one direction of a socket. It is small, because each idle connection has two. The zero value has seen no data.
type Meter struct {
	count  uint16 // KiB in this period; until Begin, bytes in all
	period uint16
	Level  Level
	begun  bool
}

// Begun reports whether Begin was called.
func (m *Meter) Begun() bool { return m.begun }

// AddFirst counts bytes before Begin, and reports whether the socket has carried enough for Begin to be called.
func (m *Meter) AddFirst(n int) bool {
	m.add(n)
	return m.count >= FirstBytes
}

// Begin starts the measurement.
func (m *Meter) Begin(now mono.Time) {
	m.begun = true
	m.count >>= 10
	m.period = uint16(now >> periodBits)
}

// Add counts bytes, and returns the level that suits the rate. The caller sets Level once it has applied the result to the socket.
func (m *Meter) Add(n int, now mono.Time) Level {
	want := m.Level
	if period := uint16(now >> periodBits); period != m.period {
		perPeriod := (int(m.count) << 10) / int(period-m.period)
		for want > Slow && perPeriod < want.threshold()/2 {
			want--
		}
		m.period = period
		m.count = 0
	}
	m.add(n >> 10)
	if want < Top && (int(m.count)<<10) >= (want+1).threshold() {
		want++
	}
	return want
}

// FillsWindow reports whether a round trip carries so much that a buffer of the given size may limit the rate.
func (m *Meter) FillsWindow(buffer int, roundTrip time.Duration) bool {
	perRoundTrip := (int64(m.count) << 10 * int64(roundTrip)) >> periodBits
	return perRoundTrip >= int64(buffer/4)
}

func (m *Meter) add(n int) { m.count = uint16(min(int(m.count)+n, math.MaxUint16)) }
