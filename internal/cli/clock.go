package cli

import (
	"context"
	"time"
)

// reportTimeKey is the context key with which tests fix the result of reportTime.
type reportTimeKey struct{}

// reportTime returns the time from which a command computes the ages that it prints.
func reportTime(ctx context.Context) time.Time {
	if t, ok := ctx.Value(reportTimeKey{}).(time.Time); ok {
		return t
	}
	return time.Now()
}
