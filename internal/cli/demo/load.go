package demo

import (
	"context"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"
)

const (
	// maxQueue limits the calls per side that are due and waiting for a client, because the machine
	// or the side is too slow. Further calls fail. At the default rate it holds five seconds of
	// calls.
	maxQueue = 2048
	// lateAfter is the delay after which an unsent call indicates an overloaded machine. It allows
	// for a few scheduler time slices.
	lateAfter = 50 * time.Millisecond
	// callTimeout is the timeout of one call, many times longer than a cold start.
	callTimeout = 10 * time.Second
	// skew is the Zipf exponent of the functions' popularity: the first of 200 gets 13 % of the
	// calls, the last 0.1 %.
	skew = 0.9

	// hotFunction is separate from the numbered functions. Once started, it has 16 calls in flight,
	// far more than all others together.
	hotFunction = -1
	hotRate     = 80 // calls per second
	hotDuration = 200 * time.Millisecond
)

// popularity returns the cumulative share of calls per function, most popular first.
func popularity(functions int) []float64 {
	shares := make([]float64, functions)
	sum := 0.0
	for i := range shares {
		sum += math.Pow(float64(i+1), -skew)
		shares[i] = sum
	}
	for i := range shares {
		shares[i] /= sum
	}
	return shares
}

// choose picks a random function, weighted by popularity.
func choose(shares []float64, rnd *rand.Rand) int {
	i, _ := slices.BinarySearch(shares, rnd.Float64())
	return min(i, len(shares)-1)
}

// load sends the same calls to both sides at the same times, until the schedule ends or ctx is
// done, and then waits for the last responses. A machine that falls behind still sends every call.
// Arrivals are a Poisson process, like those of many independent clients.
func (s *demoRun) load(ctx context.Context) {
	rnd := s.rand()
	shares := popularity(s.opts.Functions)
	tr := keepAlive(s.clients())
	defer tr.CloseIdleConnections()
	// Do not cancel the last calls, or they would count as failed.
	calls := context.WithoutCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	var queues [2]chan call
	for i := range s.sides {
		c := &caller{side: &s.sides[i], tr: tr, start: s.start}
		queues[i] = make(chan call, maxQueue)
		defer close(queues[i])
		for range s.clients() {
			wg.Go(func() { c.work(calls, queues[i]) })
		}
	}
	wait := time.NewTimer(0)
	defer wait.Stop()
	gap := func(rate float64) time.Duration { return time.Duration(rnd.ExpFloat64() / rate * float64(time.Second)) }
	for usual, hot := gap(s.opts.Rate), s.hotTime(); ; {
		next := call{hotFunction, hot}
		if usual < hot {
			next = call{choose(shares, rnd), usual}
			usual += gap(s.opts.Rate)
		} else {
			hot += gap(hotRate)
		}
		if s.opts.For > 0 && next.due > s.opts.For {
			return
		}
		wait.Reset(next.due - time.Since(s.start))
		select {
		case <-ctx.Done():
			return
		case <-wait.C:
		}
		for i := range queues {
			select {
			case queues[i] <- next:
			default:
				s.sides[i].stats.countAnswer(next.fn, next.due, 0, false)
			}
		}
	}
}

// clients returns the maximum number of concurrent calls per side. It is twice the number needed if
// every call had a cold start.
func (s *demoRun) clients() int {
	return 32 + int(2*(s.opts.Rate*s.opts.Cold.Seconds()+hotRate*(s.opts.Cold+hotDuration).Seconds()))
}

// call is a function call scheduled at an offset from the start.
type call struct {
	fn  int
	due time.Duration
}

// caller holds the state shared by the clients of one side.
type caller struct {
	side  *side
	tr    *http.Transport
	start time.Time
}

// work runs one client, which makes calls sequentially.
func (c *caller) work(ctx context.Context, queue <-chan call) {
	for next := range queue {
		if time.Since(c.start)-next.due > lateAfter {
			c.side.stats.countLate()
		}
		err := c.get(ctx, next.fn)
		now := time.Since(c.start)
		c.side.stats.countAnswer(next.fn, now, now-next.due, err == nil)
	}
}

func (c *caller) get(ctx context.Context, fn int) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+c.side.addr+path(fn), nil)
	if err != nil {
		return err
	}
	resp, err := c.tr.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK || string(body) != strconv.Itoa(fn) {
		return fmt.Errorf("status %d: %s", resp.StatusCode, body)
	}
	return nil
}
