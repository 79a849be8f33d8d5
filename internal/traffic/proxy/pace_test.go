package proxy

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"roost/internal/core/mono"
)

func second(n float64) mono.Time { return noon.Add(time.Duration(n * 1e9)) }

func TestOneByteASecondIsTooSlow(t *testing.T) {
	p := Pace{Rate: 240, Grace: 30 * time.Second}
	for i := range 60 {
		p.Wait(second(float64(i)))
		if slow := p.Moved(1, second(float64(i+1))); slow {
			if i != 30 {
				t.Errorf("Moved reported one byte a second as too slow after %d s, want after 31 s", i+1)
			}
			return
		}
	}
	t.Error("Moved never reported one byte a second as too slow, want it after 31 s")
}

func TestClientAtMinimumRateIsNeverTooSlow(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	p := Pace{Rate: 240, Grace: 30 * time.Second}
	at := 0.0
	for range 10_000 {
		gap := rnd.Float64() * 30 // a pause, followed by the bytes due for that time
		p.Wait(second(at))
		at += gap
		if p.Moved(int64(gap*240)+1, second(at)) {
			t.Fatalf("Moved reported a client at the minimum rate as too slow after %v s, want never", at)
		}
	}
}

func TestPaceCountsOnlyTimeSpentWaiting(t *testing.T) {
	p := Pace{Rate: 240, Grace: 30 * time.Second}
	for i := range 100 {
		at := float64(1000 * i)
		p.Wait(second(at))
		if p.Moved(10, second(at+0.01)) { // an event every 1000 s
			t.Fatalf("Moved reported too slow after %v s, want never: each wait lasted only 10 ms", at)
		}
	}
}

func TestPaceCreditIsCappedAtGrace(t *testing.T) {
	p := Pace{Rate: 240, Grace: 30 * time.Second}
	p.Wait(second(0))
	if p.Moved(math.MaxInt64, second(1)) {
		t.Fatal("Moved of MaxInt64 bytes after 1 s = true (too slow), want false")
	}
	p.Wait(second(1))
	p.Wait(second(20)) // no effect, because the wait has already begun
	if p.Moved(0, second(31)) {
		t.Fatal("Moved at the end of the 30 s grace = true (too slow), want false")
	}
	p.Wait(second(31))
	if !p.Moved(1, second(31.1)) {
		t.Error("Moved after the grace was used up = false, want true (too slow)")
	}
}

func TestPaceToleratesClockGoingBack(t *testing.T) {
	p := Pace{Rate: 1, Grace: time.Second}
	p.Wait(second(100))
	if p.Moved(0, second(1)) {
		t.Error("Moved after the clock went back = true (too slow), want false")
	}
	p.Wait(second(1))
	if p.Moved(0, second(1.5)) {
		t.Error("Moved within the grace, after the clock went back = true (too slow), want false")
	}
}

func TestAnyPaceIsAllowedWithoutMinimumRate(t *testing.T) {
	var p Pace
	p.Wait(second(0))
	if p.Moved(0, second(1e6)) {
		t.Error("Moved without a minimum rate = true (too slow), want false")
	}
}
