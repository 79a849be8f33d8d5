// Package seedtest gives property tests their random numbers. One environment variable sets the seed,
// both for this package and for pgregory.net/rapid.
package seedtest

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// Variable is the environment variable with the seed. If it is unset or 0, each test draws its own.
const Variable = "RAPID_SEED"

// Rand returns a generator, and logs the seed that repeats its numbers.
func Rand(t testing.TB) *rand.Rand {
	t.Helper()
	var seed uint64
	if text, isSet := os.LookupEnv(Variable); isSet {
		var err error
		seed, err = strconv.ParseUint(text, 0, 64)
		if err != nil {
			t.Fatalf("read the seed in $%s: %v", Variable, err)
		}
	}
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("%s=%d", Variable, seed)
	return rand.New(rand.NewPCG(seed, 0))
}
