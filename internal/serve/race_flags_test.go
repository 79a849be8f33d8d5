package serve

import (
	"runtime"
	"sync"
	"testing"
)

// The race suite compiles some dependencies without the detector; see raceExclusion in testrun. If
// one of them uses sync.Map, the linker may keep its copy of that generic code for the whole
// binary, and any test can then report a false race. This one reports it every time.
func TestRaceDetectorSeesSynchronizationBySyncMap(t *testing.T) {
	var shared sync.Map
	var writer sync.WaitGroup
	defer writer.Wait()
	shared.Store("first", nil) // the first use takes a mutex, which would hide the fault
	writer.Go(func() {
		value := new(int)
		*value = 1
		shared.Store("value", value)
	})
	for ; ; runtime.Gosched() {
		if value, ok := shared.Load("value"); ok {
			if got := *value.(*int); got != 1 {
				t.Errorf("Load() points to %d, want 1", got)
			}
			return
		}
	}
}
