package demo

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestStatsClassifyRepeatedColdStarts(t *testing.T) {
	l := newStats(5)
	l.countCall(0, 0, true)
	l.countCall(1, 1, true)
	l.countCall(2, 1, true)
	l.countCall(3, 2, true)
	l.countCall(3, 2, false)
	l.kill(1, 5*time.Second)
	l.countCall(2, 1, false) // reached the node before its connections were closed
	l.countCall(1, 0, true)  // lost its home
	l.countCall(1, 0, false) // now warm on its new home
	l.countCall(4, 2, true)  // never called before
	l.countCall(4, 0, true)  // moves, but had no home before the kill
	l.countCall(0, 0, true)  // evicted from its surviving home
	l.countCall(3, 0, true)  // moved away from its surviving home
	l.countCall(3, 1, false)
	l.countCall(9, 0, true) // an unknown function
	got := *l.snapshot(6 * time.Second).Kill
	want := Kill{At: 5 * time.Second, Cold: 4, Called: 4, Homes: 2, Back: 1, Restarts: 1, First: 2, Again: 2, Moved: 1}
	if got != want {
		t.Errorf("statistics after the kill:\ngot  %+v\nwant %+v", got, want)
	}
}

func TestLatenciesCoverOnlyTheRecentWindow(t *testing.T) {
	l := newStats(1)
	for i := range 100 {
		l.countAnswer(0, time.Second, time.Duration(i+1)*time.Hour, true)
	}
	for i := range 100 {
		l.countAnswer(0, time.Second+window+time.Duration(i+1), time.Duration(i+1)*time.Millisecond, true)
	}
	l.countAnswer(0, time.Second+window+200, time.Hour, false)
	s := l.snapshot(time.Second + window + 300)
	if s.P50 != 50*time.Millisecond || s.P99 != 99*time.Millisecond || s.Calls != 201 || s.Failed != 1 {
		t.Errorf("p50 %v, p99 %v, %d calls, %d failed; want 50ms, 99ms, 201 and 1", s.P50, s.P99, s.Calls, s.Failed)
	}
	if s := l.snapshot(time.Hour); s.P50 != 0 || s.P99 != 0 {
		t.Errorf("an hour later: p50 %v, p99 %v; want both 0", s.P50, s.P99)
	}
}

func TestPerSecondColdStartHistoryIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newStats(1)
		start := time.Now()
		l.begin(start)
		for second := range 3 * lastSeconds {
			for range second % 7 {
				l.countCall(0, 0, true)
			}
			time.Sleep(time.Second)
		}
		got := l.snapshot(time.Since(start)).PerSecond
		var want []int
		for second := 2*lastSeconds + 1; second < 3*lastSeconds; second++ {
			want = append(want, second%7)
		}
		if !slices.Equal(got, want) {
			t.Errorf("cold starts per second = %v, want %v", got, want)
		}
	})
}
