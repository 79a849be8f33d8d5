package main

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func (h *harness) fake(name string, tick time.Duration) found {
	start := func(s setup) ([]string, map[string]string, []string) {
		path := filepath.Join(s.dir, "fake.json")
		if s.c.Pools > 0 {
			s.nodes = s.nodes[:poolNodes]
		}
		text, _ := json.Marshal(fakeConfig{Port: s.port, Nodes: s.nodes, Tick: tick})
		return nil, map[string]string{path: string(text)}, []string{fakeVariable + "=" + path}
	}
	return found{contestant: contestant{name: name, start: start}, path: h.self}
}

func TestRestMeasuresEachContestantSeparately(t *testing.T) {
	h := testHarness(t, 0.1)
	h.o.settle = 0.1
	h.o.rest = 0.3
	h.note = t.Logf
	broken := h.fake("broken", 0)
	broken.path = "false"
	h.found = []found{h.fake("asleep", 0), broken, h.fake("polling", time.Millisecond)}
	res, err := h.measure(t.Context(), Case{Kind: Resting, Goal: Goal{Of: IdleCPU}}, 1)
	if err != nil {
		t.Fatal(err)
	}
	asleep := res.valid("asleep")
	polling := res.valid("polling")
	if asleep == nil || polling == nil || !strings.Contains(res.Rows[1].Invalid, "exit status 1") {
		t.Fatalf("rows = %+v, want valid rows for asleep and polling, and exit status 1 for broken", res.Rows)
	}
	if a, p := asleep.Median, polling.Median; p.Wakeups <= a.Wakeups || p.IdleCPU == 0 || a.Private < 1e6 || a.Shared < 1e6 {
		t.Errorf("asleep: %+v\npolling: %+v\nwant CPU time and more wakeups for polling, and at least 1 MB each of private and shared memory for asleep", a, p)
	}
}

func TestPoolsMeasureTheStartAndAReload(t *testing.T) {
	h := testHarness(t, 0.1)
	h.o.rest = 0.1
	h.note = t.Logf
	h.found = []found{h.fake("fake", 0)}
	res, err := h.measure(t.Context(), Case{Kind: Resting, Pools: 2}, 1)
	if row := res.valid("fake"); err != nil || row == nil || row.Median.Start == 0 {
		t.Errorf("measure = %+v, %v; want a valid row with a start time", res.Rows, err)
	}
}
