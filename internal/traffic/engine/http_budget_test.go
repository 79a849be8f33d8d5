//go:build linux

package engine

import (
	"log/slog"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/engine/kernel"
)

// yielding is a kernel that releases the processor while it waits. testing.AllocsPerRun sets GOMAXPROCS to 1, so a loop
// that kept it would let the client and the node run only every 10 ms.
type yielding struct{ kernel.Kernel }

func (k yielding) Wait(events []kernel.Event, d time.Duration, _ bool) (int, syscall.Errno) {
	return k.Kernel.Wait(events, d, false)
}

func openYielding(t testing.TB, o enginetest.Options) enginetest.Engine {
	return openOn(t, o, loopsOfTests, func() (kernel.Kernel, error) {
		s, err := kernel.Open(slog.New(slog.DiscardHandler))
		return yielding{s}, err
	})
}

func TestAKeepAliveRequestAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	for secure, most := range map[bool]float64{false: 0, true: 2} { // crypto/tls allocates 24 bytes per record read, here and in the client
		if secure && enginetest.RaceEnabled {
			continue // crypto/tls uses sync.Pool, which drops items under the race detector
		}
		if n := enginetest.Allocations(500, enginetest.Lean(t, openYielding, secure)); n > most {
			t.Errorf("a keep-alive request (TLS: %v) makes %v allocations, want at most %v", secure, n, most)
		}
	}
}

func TestForwardAuthAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	if n := enginetest.Allocations(500, enginetest.LeanWithAuth(t, openYielding)); n > 0 {
		t.Errorf("a request with forward auth makes %v allocations, want 0", n)
	}
}

func TestRequestForAllNodesAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	if n := enginetest.Allocations(500, enginetest.LeanForAllNodes(t, openYielding)); n > 0 {
		t.Errorf("a request for all nodes makes %v allocations, want 0", n)
	}
}

func BenchmarkKeepAliveRequest(b *testing.B) {
	roundTrip := enginetest.Lean(b, openYielding, false)
	b.ReportAllocs()
	for b.Loop() {
		roundTrip()
	}
}
