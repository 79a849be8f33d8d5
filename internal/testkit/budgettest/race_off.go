//go:build !race

package budgettest

// RaceEnabled reports whether the race detector is enabled.
const RaceEnabled = false
