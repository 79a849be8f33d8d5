//go:build !race

package enginetest

// RaceEnabled reports whether the race detector is enabled.
const RaceEnabled = false
