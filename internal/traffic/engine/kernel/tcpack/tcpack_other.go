//go:build !linux

package tcpack

import "time"

// Unacked always returns false on systems other than Linux.
func Unacked(int, bool) bool { return false }

// Silence always returns 0 on systems other than Linux.
func Silence(int, time.Duration) time.Duration { return 0 }
