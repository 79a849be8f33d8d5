//go:build linux

package kernel

import (
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/core/mono"
	"roost/internal/testkit/waittest"
)

// A waiting loop keeps its processor, and a raw system call is not a safepoint. Without the safepoint that follows an
// interrupted wait, the first collection would last as long as the wait.
func TestWaitingLoopDoesNotBlockGC(t *testing.T) {
	const long, patience = 3 * waittest.HangTimeout, waittest.HangTimeout
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	for _, hold := range []bool{true, false} {
		var stop atomic.Bool
		var waits sync.WaitGroup
		var loops []*epoll
		var entered atomic.Int64
		for range 2 {
			s, err := openEpoll()
			if err != nil {
				t.Fatal(err)
			}
			loops = append(loops, s)
			waits.Go(func() {
				runtime.LockOSThread()
				defer runtime.UnlockOSThread()
				evs := make([]Event, 8)
				for !stop.Load() {
					entered.Add(1)
					s.Wait(evs, long, hold)
				}
			})
		}
		waittest.For(t, "both loops have entered wait", func() bool { return entered.Load() >= 2 })
		collected := make(chan struct{})
		go func() {
			for range 20 {
				runtime.GC()
			}
			close(collected)
		}()
		late := time.NewTimer(patience)
		select {
		case <-collected:
		case <-late.C:
			t.Errorf("hold %v: 20 garbage collections did not finish within %v", hold, patience)
		}
		late.Stop()
		stop.Store(true)
		for _, s := range loops {
			s.Wake()
		}
		<-collected
		waits.Wait()
		for _, s := range loops {
			s.Release()
		}
	}
}

// A wake-up that arrives before the wait must not be lost.
func TestAWakeUpEndsTheNextWait(t *testing.T) {
	s, err := openEpoll()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Release()
	evs := make([]Event, 8)
	for range 3 {
		s.Wake()
		s.Wake()
		for {
			n, errno := s.Wait(evs, time.Minute, true)
			if errno != 0 && errno != syscall.EINTR {
				t.Fatalf("wait failed: %v", errno)
			}
			if n > 0 {
				break
			}
		}
		if evs[0].Fd != TokenWake {
			t.Fatalf("wait returned an event for token %d, want TokenWake (%d)", evs[0].Fd, TokenWake)
		}
		s.ClearWake()
		if n, _ := s.Wait(evs, 0, true); n != 0 {
			t.Errorf("wait after ClearWake returned %d events, want 0", n)
		}
	}
}

// A wait must not inherit a later alarm, miss one that has rung before, or report the alarm as an event.
func TestShortWaitsEndAfterALongOne(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	for _, hold := range []bool{true, false} {
		s, err := openEpoll()
		if err != nil {
			t.Fatal(err)
		}
		defer s.Release()
		rescue := time.AfterFunc(waittest.HangTimeout, s.Wake)
		defer rescue.Stop()
		events := make([]Event, 8)
		wait := func(d time.Duration) int {
			for {
				if n, errno := s.Wait(events, d, hold); errno != syscall.EINTR {
					return n
				}
			}
		}
		s.Wake()
		wait(time.Hour)
		s.ClearWake()
		for _, d := range []time.Duration{time.Millisecond, time.Millisecond, 1, 1} {
			if n := wait(d); n != 0 {
				t.Fatalf("hold %v: a wait of %v returned the events %v, want none", hold, d, events[:n])
			}
		}
	}
}

func TestAlarmIsSetOnlyIfItWouldRingLateOrFarTooEarly(t *testing.T) {
	const now, wait = mono.Time(time.Hour), 100 * time.Millisecond
	for left, want := range map[time.Duration]time.Duration{-1: 100, 50: 100, 51: 51, 101: 101, 102: 100} {
		a := alarm{fd: -1, due: now.Add(left * time.Millisecond)}
		a.ringWithin(wait, now)
		if got := a.due.Sub(now); got != want*time.Millisecond {
			t.Errorf("an alarm with %d ms left now rings in %v, want %d ms", left, got, want)
		}
	}
}

// A loop comes out of a parked wait on the thread that has watched the timers, and is never preempted while it is hot.
func TestTimersFireAfterALoopBecomesHot(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	s, err := openEpoll()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Release()
	events := make([]Event, 8)
	for range 20 {
		var fired atomic.Int32
		for range 8 { // some of these timers belong to other Ps than the loop's
			go time.AfterFunc(8*time.Millisecond, func() { fired.Add(1) })
		}
		s.Wait(events, 3*time.Millisecond, false)
		for began := time.Now(); fired.Load() < 8; s.Wait(events, time.Millisecond, true) {
			if time.Since(began) > waittest.HangTimeout {
				t.Fatalf("%d of 8 timers have fired", fired.Load())
			}
		}
	}
}
