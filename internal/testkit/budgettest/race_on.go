//go:build race

package budgettest

// RaceEnabled reports whether the race detector is enabled. With it, sync.Pool drops items at random.
const RaceEnabled = true
