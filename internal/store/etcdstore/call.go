package etcdstore

import (
	"context"
	"errors"
	"time"
)

const (
	// maxTries is how often a request is made. Each goes to the next member, and waits twice as long as the one before: a
	// member that hangs costs a second, and with the pauses in between an election (1 to 2 s) is waited for.
	maxTries = 3
	// firstTimeout is how long the first try may take. The last may take four times that: enough for 32 MiB at 100 Mbit/s.
	firstTimeout = time.Second
)

// call makes a request, and makes it again while etcd is away or changes its leader. Thus it may be carried out twice, and
// after an error perhaps once.
func (d *database) call(ctx context.Context, doing string, request func(context.Context) error) error {
	wait := firstTimeout
	var why error // the most informative error: etcd's own, then any other, then a timeout
	for try := 1; ; try++ {
		once, cancel := context.WithTimeout(ctx, wait)
		err := request(once)
		cancel()
		if err == nil {
			return nil
		}
		rest := wait / 2
		if isTimeout(err) {
			rest = 0 // it waited already
		} else if !isUnavailable(err) {
			return d.storeError(ctx, doing, err)
		}
		_, answered := errors.AsType[*failure](err)
		_, hadAnswer := errors.AsType[*failure](why)
		if answered || why == nil || !hadAnswer && isTimeout(why) {
			why = err
		}
		if try == maxTries {
			return d.storeError(ctx, doing, why)
		}
		pause := time.NewTimer(rest)
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return d.storeError(ctx, doing, ctx.Err())
		}
		wait *= 2
	}
}
