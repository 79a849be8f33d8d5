package hitrate_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func TestFailingKeysAreDistinguishedFromFailingNodes(t *testing.T) {
	crash := core.Record{Status: 502}
	hang := core.Record{Fault: core.FaultClientGone, Reason: "client_gone", NodeNanos: 2e9}
	first := func(key, _ int) bool { return key == 0 }
	for name, c := range map[string]struct {
		failure core.Record
		fails   func(key, round int) bool // key k is on node k%8
		spread  bool                      // key 0 is on nodes 0 and 1, and its failures take long
		want    string
	}{
		"5xx":                         {failure: crash, fails: first, want: "0"},
		"timeout":                     {failure: core.Record{Status: 504, Fault: core.FaultTimeout}, fails: first, want: "0"},
		"hang":                        {failure: hang, fails: first, want: "0"},
		"three keys":                  {failure: crash, fails: func(key, _ int) bool { return key < 2 || key == 8 }, want: "0 1 8"},
		"key that fills its nodes":    {failure: hang, fails: func(key, _ int) bool { return key%8 < 2 }, spread: true, want: "0"},
		"impatient client":            {failure: core.Record{Fault: core.FaultClientGone, Reason: "client_gone", NodeNanos: 1e8}, fails: first},
		"client leaves a stream":      {failure: core.Record{Status: 200, Fault: core.FaultClientGone, NodeNanos: 2e9}, fails: first},
		"refused connection":          {failure: core.Record{Status: 502, Fault: core.FaultRefused}, fails: first},
		"occasional error":            {failure: crash, fails: func(key, round int) bool { return key == 0 && round%5 == 0 }},
		"node breaks":                 {failure: crash, fails: func(key, round int) bool { return key%8 == 0 && round > 35 }},
		"node fails every other call": {failure: crash, fails: func(key, round int) bool { return key%8 == 0 && (key/8+round)%2 == 0 }},
		"all fail":                    {failure: crash, fails: func(int, int) bool { return true }, spread: true},
		"all hang alike":              {failure: hang, fails: func(int, int) bool { return true }},
		"key that fills all nodes":    {failure: hang, fails: func(int, int) bool { return true }, spread: true, want: "0"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 8, 0)
			for round := range 40 {
				for key := range 64 {
					a, good := w.attempt(key)
					a.Node = core.NodeRef(key % 8)
					r := good
					if c.fails(key, round) {
						r = c.failure
						r.Route = good.Route
						r.Key = good.Key
					}
					if c.spread && key == 0 {
						a.Node = core.NodeRef(round % 2)
						r.NodeNanos = 300e9
					}
					w.tracker.Observe(&a, &r, w.rnd.Uint64(), w.now)
					w.pass(10 * time.Millisecond)
				}
			}
			var blamed []string
			for _, k := range w.tracker.Failing("web", w.now) {
				if k.Isolated || k.Clogging {
					blamed = append(blamed, k.Name)
				}
			}
			slices.Sort(blamed)
			if got := strings.Join(blamed, " "); got != c.want {
				t.Errorf("Failing blames the keys %q, want %q", got, c.want)
			}
			w.pass(21 * time.Second)
			if got := w.tracker.Failing("web", w.now); got != nil {
				t.Errorf("Failing 21 s after the last request = %+v, want none", got)
			}
		})
	}
}
