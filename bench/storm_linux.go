package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// storm connects all clients at once, and measures the time until each has had a response. Clients
// stay connected until the end, and retry a second after a failure.
func (l *Load) storm(ctx context.Context) (Sample, error) {
	ctx, cancel := context.WithTimeout(ctx, crowdTimeout)
	defer cancel()
	ms := make([]member, l.Case.Conns)
	defer hangUp(ms)
	to := l.target()
	start := time.Now()
	before, err := l.look(start)
	if err != nil {
		return Sample{}, err
	}
	var failed atomic.Int64
	served := make(chan time.Duration, len(ms))
	var wg sync.WaitGroup
	for i := range ms {
		wg.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(time.Second) {
				if conn, err := to.connect(ctx, i); err == nil {
					ms[i].conn = conn
					if l.exchange(&ms[i], i, make([]byte, 1024)) == nil {
						served <- time.Since(start)
						return
					}
					conn.Close()
				}
				failed.Add(1)
			}
		})
	}
	wg.Wait()
	if len(served) < len(ms) {
		return Sample{}, fmt.Errorf("only %d of %d clients were served in %v", len(served), len(ms), crowdTimeout)
	}
	after, err := l.look(start)
	var hist Hist
	for range ms {
		hist.Add(int64(<-served))
	}
	return between(before, after, int64(len(ms)), failed.Load(), 0, &hist), err
}
