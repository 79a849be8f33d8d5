package cli

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowCommandCountsSecondsUntilItPrints(t *testing.T) {
	for took, want := range map[time.Duration]string{
		900 * time.Millisecond:  "ok",
		2500 * time.Millisecond: eraseLine + "roost check: working for 1 s" + eraseLine + "roost check: working for 2 s" + eraseLine + "ok",
	} {
		synctest.Test(t, func(t *testing.T) {
			var screen strings.Builder
			stop := countSeconds(&screen, "roost check")
			time.Sleep(took)
			io.WriteString(interrupting{&screen, stop}, "ok")
			time.Sleep(time.Minute)
			stop()
			if screen.String() != want {
				t.Errorf("a command of %v shows %q, want %q", took, screen.String(), want)
			}
		})
	}
}
