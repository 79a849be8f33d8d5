//go:build !linux

package ack

// Unacked always returns false on systems other than Linux.
func Unacked(int, bool) bool { return false }
