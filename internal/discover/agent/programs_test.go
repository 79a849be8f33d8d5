package agent

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

func TestProgramsGetTheRestOfTheUnitsStopTime(t *testing.T) {
	unit, err := os.ReadFile("../../../packaging/systemd/roost-agent.service")
	if want := fmt.Sprintf("TimeoutStopSec=%.0f\n", unitStopTime.Seconds()); err != nil || !strings.Contains(string(unit), want) {
		t.Errorf("the unit lacks %q (error: %v)", want, err)
	}
	for drain, want := range map[time.Duration]time.Duration{10 * time.Second: 50 * time.Second, 59 * time.Second: 0, time.Hour: 0} {
		if got := timeAfterDrain(drain); got != want {
			t.Errorf("timeAfterDrain(%v) = %v, want %v", drain, got, want)
		}
	}
}
