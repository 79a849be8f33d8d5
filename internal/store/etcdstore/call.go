package etcdstore

import (
	"context"
	"errors"
	"time"
)

const (
	// maxTries is the maximum number of attempts for a request. Each goes to the next etcd member.
	maxTries = 3
	// maxTriesInElection replaces maxTries once a member has reported that there is no leader. Such
	// responses are immediate, so only the backoff adds up: to 4.5 s, enough for two election
	// rounds.
	maxTriesInElection = 6

	// The timeout doubles with each attempt. A hung member costs one second, and the longest
	// timeout is enough for 32 MiB at 100 Mbit/s.
	firstTimeout = time.Second
	maxTimeout   = 4 * time.Second
	maxPause     = time.Second
)

// call runs request, and retries it while etcd is unreachable or electing a leader. The request may
// therefore be executed twice, and may have been executed even if call returns an error.
func (d *database) call(ctx context.Context, doing string, request func(context.Context) error) error {
	wait := firstTimeout
	tries := maxTries
	var why error // the most informative error: etcd's own, then any other, then a timeout
	for try := 1; ; try++ {
		once, cancel := context.WithTimeout(ctx, max(wait, d.minTimeout))
		err := request(once)
		cancel()
		if err == nil {
			return nil
		}
		rest := min(wait/2, maxPause)
		if isTimeout(err) {
			rest = 0 // the timeout served as backoff
		} else if !isUnavailable(err) {
			return d.storeError(ctx, doing, err)
		}
		_, answered := errors.AsType[*failure](err)
		if answered || why == nil || isLocalTimeout(why) {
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
