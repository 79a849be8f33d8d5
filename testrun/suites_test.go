package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"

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
