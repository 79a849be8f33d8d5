//go:build !race

package enginetest

// Raced reports whether the race detector is enabled.
const Raced = false
