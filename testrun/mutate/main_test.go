package main

import (
	"regexp"
	"slices"
	"testing"
)

func TestSampleDependsOnlyOnItsSeed(t *testing.T) {
	mutants := slices.Repeat([]string{"a.go", "b.go"}, 500)
	sample := func(seed uint64) []int {
		return (&selection{size: 100, seed: seed, match: *regexp.MustCompile("b.go")}).of(mutants)
	}
	got := sample(1)
	if !slices.Equal(got, sample(1)) || slices.Equal(got, sample(2)) {
		t.Error("want the same sample for the same seed, and another for another seed")
	}
	if len(slices.Compact(got)) != 100 || slices.ContainsFunc(got, func(n int) bool { return mutants[n-1] != "b.go" }) {
		t.Errorf("sample = %v, want 100 different mutants of b.go", got)
	}
}

func TestSurvivorsAreListed(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles a package; run make long")
	}
	tried, survivors, err := mutatePackage([]string{"testdata/toy"}, &selection{match: *regexp.MustCompile("")})
	want := []string{"testdata/toy/toy.go:3:51: drop open", "testdata/toy/toy.go:5:34: negate n == 0 (no test reaches it)"}
	if tried != 4 || !slices.Equal(survivors, want) || err != nil {
		t.Errorf("mutatePackage() = %d, %q, %v; want 4, %q, nil", tried, survivors, err, want)
	}
}
