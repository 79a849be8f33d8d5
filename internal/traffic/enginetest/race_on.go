//go:build race

package enginetest

// Raced reports whether the race detector is enabled. With it, sync.Pool drops items at random.
const Raced = true
