package main

import (
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/testkit/seedtest"
)

func TestTestsGetTheRunnersSeedWhateverTheEnvironmentHas(t *testing.T) {
	t.Setenv(seedtest.Variable, "99")
	r := &runner{only: new(regexp.Regexp), seed: 7}
	var got []string
	for _, entry := range r.goTest(t.Context()).Environ() {
		if seed, ok := strings.CutPrefix(entry, seedtest.Variable+"="); ok {
			got = append(got, seed)
		}
	}
	if !slices.Equal(got, []string{"7"}) {
		t.Errorf("go test gets the seeds %q, want only 7", got)
	}
}

func TestPropertyTestsAreThoseThatUseTheSeed(t *testing.T) {
	t.Chdir("..")
	for _, c := range []struct {
		dir, test string
		want      bool
	}{
		{"internal/plan/control", "TestAnyOrderOfEventsKeepsTheInvariants", true},
		{"internal/plan/control", "TestIdleTickAndProbeDoNotAllocate", false},
		{"internal/format/dburl", "TestNoPasswordIsMisread", true},
		{"internal/store", "TestMemoryKeepsTheContract", true},
	} {
		tests, err := propertyTests(c.dir)
		if got := slices.Contains(tests, c.test); err != nil || got != c.want {
			t.Errorf("propertyTests(%q) contains %s: %v, error %v; want %v", c.dir, c.test, got, err, c.want)
		}
	}
}

func TestExtraWorkersTakeOnlyWaitingTests(t *testing.T) {
	for _, c := range []struct {
		busy, waiting, jobs int
		want                time.Duration // if each test takes a second
	}{
		{busy: 8, waiting: 2, jobs: 4, want: 2 * time.Second},
		{busy: 5, waiting: 0, jobs: 4, want: 2 * time.Second},
		{busy: 4, waiting: 6, jobs: 4, want: 2 * time.Second},
		{busy: 2, waiting: 2, jobs: 1, want: 4 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			runs := map[string]int{}
			began := time.Now()
			err := each(slices.Repeat([]string{"busy"}, c.busy), slices.Repeat([]string{"waiting"}, c.waiting), c.jobs, func(name string) error {
				time.Sleep(time.Second)
				mu.Lock()
				defer mu.Unlock()
				runs[name]++
				return nil
			})
			if took := time.Since(began); err != nil || took != c.want || runs["busy"] != c.busy || runs["waiting"] != c.waiting {
				t.Errorf("each ran %v in %v, error %v; want %+v", runs, took, err, c)
			}
		})
	}
}
