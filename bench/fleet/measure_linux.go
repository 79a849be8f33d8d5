package main

import (
	"context"
	"fmt"
	"os"
	"time"
)

const (
	pollInterval = 200 * time.Millisecond
	// warmUp lets the balancers finish their startup before their idle memory is read.
	warmUp = 5 * time.Second
	// restWindow covers one full state exchange of each balancer.
	restWindow = 10 * time.Second
	// stableFor is how long the fleet must stay settled for a step to end. It is not part of the
	// measured time.
	stableFor = 3 * time.Second
)

// measure runs all steps for one fleet size. The process must be in its own network namespace.
func measure(ctx context.Context, spec runSpec) (r result, err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	c := &cluster{runSpec: spec, fail: fail, devices: newTracker(spec.Devices, spec.GroupSize)}
	defer c.stop()
	if _, err := useHardFileLimit(); err != nil {
		return r, err
	}
	for _, setUp := range []func(context.Context) error{c.setUpNetwork, c.startBrokers, c.startBalancers} {
		if err := setUp(ctx); err != nil {
			return r, err
		}
	}
	if err := sleep(ctx, warmUp); err != nil {
		return r, err
	}
	idle, err := c.sampleMemory()
	if err != nil {
		return r, err
	}

	r.Devices = c.Devices
	r.Groups = c.Devices / c.GroupSize
	if _, err := c.step(ctx, "connect", c.startClients, func(placement) error { return nil }); err != nil {
		return r, err
	}
	r.RestGossip, err = c.gossipAtRest(ctx)
	if err != nil {
		return r, err
	}
	rest, err := c.sampleMemory()
	if err != nil {
		return r, err
	}
	r.RSS = rest.rss - idle.rss
	r.Slab = rest.slab - idle.slab

	joined := c.Layout.Brokers + 1
	drained := 1
	killed := 2
	nodes := func(args ...string) func() error {
		return func() error {
			_, err := c.output(ctx, c.Roost, append([]string{"nodes", "--socket", c.balancers[0].name + ".sock"}, args...)...)
			return err
		}
	}
	// The rebalance starts some seconds after the join. Until then the fleet looks settled, so the
	// step also waits for groups to arrive.
	r.Join, err = c.step(ctx, "join", nodes("add", brokerName(joined)+"="+brokerAddress(joined)), hasGroups(joined))
	if err != nil {
		return r, err
	}
	r.Drain, err = c.step(ctx, "drain", nodes("drain", brokerName(drained)), isEmpty(drained))
	if err != nil {
		return r, err
	}
	kill := func() error {
		c.brokers[killed].kill()
		return nil
	}
	r.Kill, err = c.step(ctx, "kill", kill, isEmpty(killed))
	if err != nil {
		return r, err
	}
	end, err := c.sampleMemory()
	r.FinalRSS = end.rss - idle.rss
	return r, err
}

func hasGroups(broker int) func(placement) error {
	return func(p placement) error {
		if p.groupsAt(broker) == 0 {
			return fmt.Errorf("%s has no groups", brokerName(broker))
		}
		return nil
	}
}

func isEmpty(broker int) func(placement) error {
	return func(p placement) error {
		if n := p.groupsAt(broker); n > 0 {
			return fmt.Errorf("%s still has %d groups", brokerName(broker), n)
		}
		return nil
	}
}

func (c *cluster) gossipAtRest(ctx context.Context) (float64, error) {
	before, err := c.sampleGossip(ctx)
	if err != nil {
		return 0, err
	}
	if err := sleep(ctx, restWindow); err != nil {
		return 0, err
	}
	after, err := c.sampleGossip(ctx)
	return after.rateSince(before), err
}

// step makes a change and waits until the fleet has settled: each device group is on one broker,
// goal accepts the placement, and no balancer reports further moves.
func (c *cluster) step(ctx context.Context, name string, change func() error, goal func(placement) error) (stepResult, error) {
	before := c.devices.snapshot()
	start, err := c.sampleGossip(ctx)
	if err != nil {
		return stepResult{}, err
	}
	if err := change(); err != nil {
		return stepResult{}, fmt.Errorf("%s: %w", name, err)
	}
	var after placement
	var end gossipSample // taken when the fleet last became settled
	checkSettled := func() error {
		after = c.devices.snapshot()
		if n := after.groupsAt(offline); n > 0 {
			return fmt.Errorf("%d groups are not whole, and %d devices are offline", n, after.offline)
		}
		if err := goal(after); err != nil {
			return err
		}
		return c.checkBalancers(ctx, checkNoMoves)
	}
	err = c.poll(ctx, func() (err error) {
		if err := checkSettled(); err != nil {
			end = gossipSample{}
			return err
		}
		if end.at.Before(after.changed) {
			if end, err = c.sampleGossip(ctx); err != nil {
				return err
			}
		}
		if time.Since(end.at) < stableFor {
			return fmt.Errorf("the fleet has been settled for less than %v", stableFor)
		}
		return nil
	})
	if err != nil {
		return stepResult{}, fmt.Errorf("%s: %w", name, err)
	}
	s := stepResult{Whole: max(0, after.changed.Sub(start.at)), Settled: end.at.Sub(start.at), Gossip: end.rateSince(start)}
	s.Moved = after.movedSince(before)
	s.ExtraDisconnects = after.disconnects - before.disconnects - s.Moved*c.GroupSize
	fmt.Fprintf(os.Stderr, "%d devices: %s: whole after %.1f s, %d groups moved, %d extra disconnects\n",
		c.Devices, name, s.Whole.Seconds(), s.Moved, s.ExtraDisconnects)
	return s, nil
}

// poll calls check until it succeeds. After the timeout it returns the last error.
func (c *cluster) poll(ctx context.Context, check func() error) error {
	deadline := time.Now().Add(c.Timeout)
	for {
		err := check()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("timed out after %v: %w", c.Timeout, err)
		}
		if err := sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
