package sockbuf

import (
	"testing"
	"time"

	"roost/internal/core/mono"
)

func TestLevelFollowsTheRate(t *testing.T) {
	var m Meter
	now := mono.Time(time.Hour)
	m.Begin(now)
	if got := m.Add(300<<10, now); got != Slow {
		t.Errorf("after a burst that only fills the buffers on the way, the level is %d, want Slow", got)
	}
	for _, step := range []struct {
		perSecond int
		want      Level
	}{{200_000, Slow}, {1_500_000, Slow}, {3_000_000, Fast}, {1e9, Top}, {20_000_000, Top}, {5_000_000, Fast}, {20_000_000, Fast},
		{1_500_000, Fast}, {1e9, Top}, {10_000, Slow}} {
		const piece = 32 << 10
		for end := now.Add(10 * time.Second); now < end; now = now.Add(piece * time.Second / time.Duration(step.perSecond)) {
			m.Level = m.Add(piece, now)
		}
		if m.Level != step.want {
			t.Errorf("at %d bytes a second, the level is %d, want %d", step.perSecond, m.Level, step.want)
		}
	}
}

func TestTopLevelNeedsMoreThanAReadersBufferHolds(t *testing.T) {
	for mebibytes, want := range map[int]Level{6: Fast, 9: Top} {
		var m Meter
		if m.AddFirst(FirstBytes-1) || !m.AddFirst(1<<20) || m.Begun() {
			t.Fatal("want Begin to be due from FirstBytes on")
		}
		m.Begin(1)
		for range mebibytes {
			m.Level = m.Add(1<<20, 1)
		}
		if m.Level != want {
			t.Errorf("after a burst of %d MiB, the level is %d, want %d", mebibytes, m.Level, want)
		}
	}
}
