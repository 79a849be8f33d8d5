//go:build !linux

package basicauth

import "time"

// lowerPriority does nothing, because only Linux has a nice value for each thread.
func lowerPriority() {}

// threadTime returns the time of day, because the worker has no thread of its own.
func threadTime() time.Duration { return time.Duration(time.Now().UnixNano()) }
