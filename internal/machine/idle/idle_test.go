package idle

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// runs returns the times, in seconds, at which a task with an interval of 1 s runs during 41 s. The
// process is noted as active at each of the given times.
func runs(t *testing.T, newActivity func() *Activity, notes ...time.Duration) (at []float64) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		a := newActivity()
		for _, d := range notes {
			time.AfterFunc(d, a.Note)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 40500*time.Millisecond)
		defer cancel()
		a.Every(ctx, time.Second, func() { at = append(at, time.Since(start).Seconds()) })
	})
	return at
}

func TestTaskSlowsDownWhileIdle(t *testing.T) {
	if got, want := runs(t, New), []float64{1, 2, 3, 4, 5, 20, 40}; !slices.Equal(got, want) {
		t.Errorf("the task ran at seconds %v, want %v", got, want)
	}
}

func TestActivityRestoresTheInterval(t *testing.T) {
	got := runs(t, New, 12300*time.Millisecond)
	want := []float64{1, 2, 3, 4, 5, 13, 14, 15, 16, 17, 18, 20, 40}
	if !slices.Equal(got, want) {
		t.Errorf("the task ran at seconds %v, want %v", got, want)
	}
}

func TestNilActivityIsNeverIdle(t *testing.T) {
	if got := runs(t, func() *Activity { return nil }, time.Second); len(got) != 40 {
		t.Errorf("the task ran at seconds %v, want every second", got)
	}
}

func TestBusyOrWokenTimerKeepsItsInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		a := New()
		timer := a.NewTimer(time.Second)
		defer timer.Stop()
		for range 11 {
			if <-timer.C; timer.NextAt(Active) != Active {
				t.Fatal("a busy timer slowed down")
			}
		}
		if <-timer.C; timer.NextAt(Idle) != Idle {
			t.Fatal("an idle timer did not slow down")
		}
		timer.Wake()
		if got := (<-timer.C).Sub(start); got != 13*time.Second {
			t.Errorf("the woken timer fired after %v, want 13s", got)
		}
	})
}

func TestOnlyHeavyTrafficKeepsTheInterval(t *testing.T) {
	for _, c := range []struct {
		events int
		prompt bool
		want   int
	}{{2, false, 4}, {lightEvents, false, 4}, {lightEvents + 1, false, 20}, {2, true, 20}} {
		synctest.Test(t, func(t *testing.T) {
			a := New()
			for second := range 30 {
				time.AfterFunc(time.Duration(second)*time.Second+time.Millisecond, func() { a.NoteTraffic(c.events) })
			}
			timer := a.NewTimer(time.Second)
			defer timer.Stop()
			timer.Prompt = c.prompt
			runs := 0
			for at := time.Duration(0); at < 30*time.Second; timer.Next(false) {
				if at = (<-timer.C).Sub(a.start); at > 10*time.Second {
					runs++
				}
			}
			if runs != c.want {
				t.Errorf("%d events a second, Prompt %v: %d runs in 20 s, want %d", c.events, c.prompt, runs, c.want)
			}
		})
	}
}

func TestEachHigherLevelWakesATimer(t *testing.T) {
	got := runs(t, func() *Activity {
		a := New()
		time.AfterFunc(10500*time.Millisecond, func() { a.NoteTraffic(1) })
		return a
	}, 16500*time.Millisecond)
	if want := []float64{1, 2, 3, 4, 5, 11, 15, 17, 18, 19, 20, 21, 22, 40}; !slices.Equal(got, want) {
		t.Errorf("the task ran at seconds %v, want %v", got, want)
	}
}
