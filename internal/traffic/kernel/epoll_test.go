//go:build linux

package kernel

import (
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/machine/waittest"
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
