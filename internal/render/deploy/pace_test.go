package deploy

import (
	"fmt"
	"testing"
	"time"
)

// reloadsIn counts the reloads over a period in which the wanted file changes every 2.5 s.
func reloadsIn(p *pace, now *time.Time, total time.Duration, wanted func(change int) string) (reloads int) {
	loaded := ""
	for passed := time.Duration(0); passed < total; passed += 100 * time.Millisecond {
		*now = now.Add(100 * time.Millisecond)
		if mark := wanted(int(passed / (2500 * time.Millisecond))); mark != loaded && p.allows(mark, 2*time.Second, *now) {
			p.reloaded(mark, *now)
			loaded = mark
			reloads = reloads + 1
		}
	}
	return reloads
}

func TestCrashLoopSlowsReloadsButNewFilesDoNotWait(t *testing.T) {
	var p pace
	now := time.Unix(1, 0)
	loop := func(change int) string { return []string{"up", "down"}[change%2] }
	if n := reloadsIn(&p, &now, 40*time.Second, loop); n > 6 {
		t.Errorf("%d reloads in the first 40 s of a crash loop, want at most 6", n)
	}
	if n := reloadsIn(&p, &now, time.Hour, loop); n < 50 || n > 60 {
		t.Errorf("%d reloads in an hour of a crash loop, want 50 to 60", n)
	}
	if !p.allows("new", 2*time.Second, p.last.Add(2*time.Second)) {
		t.Error("a file with new contents is still delayed after the reload interval")
	}
	now = now.Add(loopMemory)
	if n := reloadsIn(&p, &now, 40*time.Second, func(change int) string { return fmt.Sprint(change) }); n != 16 {
		t.Errorf("%d reloads for 16 different files, want 16", n)
	}
}
