package serve

import (
	"testing"
	"time"
)

func TestResolveDrainDelay(t *testing.T) {
	for _, x := range []struct {
		kubernetes   string
		given        bool
		delay, drain time.Duration
		want         time.Duration // -1 means an error
		whileBusy    bool
	}{
		{"10.0.0.1", false, 0, 25 * time.Second, 5 * time.Second, false},
		{"", false, 0, 25 * time.Second, 5 * time.Second, true},
		{"", false, 0, 2 * time.Second, time.Second, true}, // a short drain still leaves time for requests
		{"", true, 10 * time.Second, 25 * time.Second, 10 * time.Second, false},
		{"10.0.0.1", true, 0, 25 * time.Second, 0, false},
		{"", true, 25 * time.Second, 25 * time.Second, -1, false},
		{"", true, -time.Second, 25 * time.Second, -1, false},
	} {
		t.Setenv("KUBERNETES_SERVICE_HOST", x.kubernetes)
		o := Options{Drain: x.drain, DrainDelay: x.delay}
		err := o.ResolveDrainDelay(x.given)
		if (err != nil) != (x.want < 0) || (err == nil && (o.DrainDelay != x.want || o.DelayWhileBusy != x.whileBusy)) {
			t.Errorf("ResolveDrainDelay for %+v: delay %v, while busy %v, error %v; want delay %v (an error if negative), while busy %v",
				x, o.DrainDelay, o.DelayWhileBusy, err, x.want, x.whileBusy)
		}
	}
}
