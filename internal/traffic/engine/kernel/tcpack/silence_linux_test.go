package tcpack

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestSilenceLeavesOutTheIdleTimeBeforeIt(t *testing.T) {
	for name, c := range map[string]struct {
		quietMillis         uint32
		retransmits, probes uint8
		want                time.Duration
	}{
		"idle":                      {14_000, 0, 0, 0},
		"one loss after a pause":    {14_000, 1, 0, 400 * time.Millisecond},
		"dead with data":            {41_000, 7, 0, 25600 * time.Millisecond},
		"retransmission under way":  {26_000, 7, 0, 15 * time.Second},
		"unreachable after a pause": {26_000, 12, 0, 15 * time.Second},
		"unreachable, no backoff":   {3_000, 200, 0, 3 * time.Second},
		"probe under way":           {15_000, 0, 1, 0},
		"dead while idle":           {41_000, 0, 2, 26 * time.Second},
		"probe of a closed window":  {120_000, 0, 1, 15 * time.Second},
	} {
		info := unix.TCPInfo{Last_ack_recv: c.quietMillis, Last_data_recv: 1 << 30, Retransmits: c.retransmits, Probes: c.probes}
		if got := silenceOf(&info, 15*time.Second); got != c.want {
			t.Errorf("%s: silence = %v, want %v", name, got, c.want)
		}
	}
}
