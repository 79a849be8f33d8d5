package etcdstore

import (
	"context"
	"errors"
	"time"
)

const (
	// maxTries is how often a request is made. Each try goes to the next member.
	maxTries = 3
	// maxTriesInElection applies once a member has answered that there is no leader. Such answers come at once, so only the pauses
	// add up: to 4.5 s, enough for two rounds of voting.
	maxTriesInElection = 6

	// The timeout doubles with each try. A member that hangs costs a second, and the longest is enough for 32 MiB at 100 Mbit/s.
	firstTimeout = time.Second
	maxTimeout   = 4 * time.Second
	maxPause     = time.Second
)

// call makes a request, and makes it again while etcd is away or changes its leader. Thus it may be carried out twice, and
// after an error perhaps once.
func (d *database) call(ctx context.Context, doing string, request func(context.Context) error) error {
	wait, tries := firstTimeout, maxTries
	var why error // the most informative error: etcd's own, then any other, then a timeout
	for try := 1; ; try++ {
		once, cancel := context.WithTimeout(ctx, wait)
		err := request(once)
		cancel()
		if err == nil {
			return nil
		}
		rest := min(wait/2, maxPause)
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
		if hasMessage(err, noLeader) {
			tries = maxTriesInElection
		}
		if try == tries {
			return d.storeError(ctx, doing, why)
		}
		pause := time.NewTimer(rest)
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return d.storeError(ctx, doing, ctx.Err())
		}
		wait = min(2*wait, maxTimeout)
	}
}
