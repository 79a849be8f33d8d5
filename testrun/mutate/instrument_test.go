package main

import (
	"slices"
	"testing"
)

func TestInstrument(t *testing.T) {
	const source = "package p\nconst c = 1 < 2\nfunc f(a int, b bool) { x := a; if b && x < 1 { x++ } }\n"
	const want = "package p\nconst c = 1 < 2\nfunc f(a int, b bool) { x := a; " +
		"if (mutant(1) != ((mutant(2) || (b)) && (mutant(3) || ((mutant(4) != (x < 1)))))) { if !mutant(5) { x++ } } }\n"
	got, mutants, err := instrument("p.go", []byte(source), nil)
	if string(got) != want || err != nil {
		t.Errorf("instrument = %s, %v; want %s", got, err, want)
	}
	if len(mutants) != 5 || !slices.Contains(mutants, "p.go:3:49: delete x++") {
		t.Errorf("mutants = %q, want five, with their places", mutants)
	}
}
