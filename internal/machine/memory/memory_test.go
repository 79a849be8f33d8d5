package memory

import (
	"runtime"
	"testing"
)

func TestInUseCountsLiveObjectsButNotGarbage(t *testing.T) {
	const size = 32 << 20
	runtime.GC()
	before := InUse()
	held := make([]byte, size)
	runtime.GC()
	during := InUse()
	runtime.KeepAlive(held)
	runtime.GC()
	if after := InUse(); before <= 0 || during-before < size*3/4 || after-before > size/4 {
		t.Errorf("InUse = %d, %d and %d before, during and after the life of %d bytes; want only the second to include them", before, during, after, size)
	}
}

func TestMemoryIsReleasedOnceWhenIdle(t *testing.T) {
	const live = 80 << 20
	var c collector
	var allocated uint64
	for i, x := range []struct {
		more uint64
		want bool
	}{
		{2 << 20, false},   // busy
		{1000, false},      // idle, but too little to release
		{100 << 20, false}, // a burst
		{1000, true},
		{1000, false}, // already released
		{5 << 20, false},
		{1000, false}, // less than an eighth of the live heap
		{5 << 20, false},
		{1000, true},
	} {
		allocated += x.more
		if got := c.due(allocated, 0, live); got != x.want {
			t.Errorf("step %d: due = %v, want %v", i, got, x.want)
		}
	}
}

func TestFreedMemoryIsReleasedWithoutAllocation(t *testing.T) {
	const live = 64 << 20
	var c collector
	for _, step := range []struct {
		freed uint64
		want  bool
	}{{512 << 10, false}, {1 << 20, true}, {1 << 20, false}, {3 << 20, true}} {
		if got := c.due(0, step.freed, live); got != step.want {
			t.Errorf("due after %d freed bytes = %v, want %v", step.freed, got, step.want)
		}
	}
}
