package deploy

import (
	"testing"
	"time"
)

func TestOnlyLastingConnectionsAndRequestsAreUses(t *testing.T) {
	start := time.Now()
	now := start.Add(time.Minute)
	before := drain{lastUse: start, sockets: map[uint64]bool{1: true}}
	for name, c := range map[string]struct {
		sockets     map[uint64]bool
		lastRequest time.Time
		want        time.Duration
	}{
		"nothing":                    {},
		"another health check":       {sockets: map[uint64]bool{2: true}},
		"the same connection":        {sockets: map[uint64]bool{1: true, 2: true}, want: time.Minute},
		"a request":                  {lastRequest: start.Add(time.Second), want: time.Second},
		"a request before the drain": {lastRequest: start.Add(-time.Second)},
	} {
		if got := before.after(now, c.sockets, c.lastRequest).lastUse.Sub(start); got != c.want {
			t.Errorf("after a sample with %s, the last use has advanced by %v, want %v", name, got, c.want)
		}
	}
}
