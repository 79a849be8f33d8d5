package main

import (
	"context"
	"slices"
	"sync"
	"time"
)

// resting is a contestant in one round of a case without clients.
type resting struct {
	row     *Row
	members []*runner // one, unless it is a cluster
	before  Usage
	sample  Sample
}

// measureRest is like measure, for a case without clients.
func (h *harness) measureRest(ctx context.Context, c Case, rounds int, ports []int) (Result, error) {
	res := Result{Case: c}
	entrants := h.entrants(c)
	for _, f := range entrants {
		res.Rows = append(res.Rows, f.emptyRow())
	}
	for n := range rounds {
		if err := h.restRound(ctx, &res, entrants, ports); err != nil {
			return res, err
		}
		h.note("%s: round %d of %d", c.Name, n+1, rounds)
	}
	res.settle()
	return res, nil
}

// restRound starts and checks the contestants one after the other, and then measures all of them
// at the same time.
func (h *harness) restRound(ctx context.Context, res *Result, entrants []found, ports []int) error {
	all := make([]resting, len(entrants))
	defer func() {
		var wg sync.WaitGroup
		for _, r := range all {
			for _, m := range r.members {
				wg.Go(m.process.stop)
			}
		}
		wg.Wait()
	}()
	// each runs a step for all valid contestants, and marks those invalid for which it fails.
	each := func(step func(*resting, found) error) {
		for i := range all {
			r := &all[i]
			r.row = &res.Rows[i]
			if r.row.Invalid != "" {
				continue
			}
			if err := step(r, entrants[i]); err != nil {
				r.row.Invalid = firstLine(err.Error())
			}
		}
	}
	each(func(r *resting, f found) error { return h.startResting(ctx, r, f, res.Case, ports) })
	if !slices.ContainsFunc(res.Rows, func(row Row) bool { return row.Invalid == "" }) {
		return ctx.Err()
	}
	if err := sleep(ctx, seconds(h.o.settle)); err != nil {
		return err
	}
	from, err := machine()
	if err != nil {
		return err
	}
	began := time.Now()
	each(func(r *resting, _ found) (err error) {
		r.before, _, err = r.usage()
		return err
	})
	if err := sleep(ctx, seconds(h.o.rest)); err != nil {
		return err
	}
	took := time.Since(began)
	to, err := machine()
	if err != nil {
		return err
	}
	var ours int64
	each(func(r *resting, _ found) error {
		run, err := r.read(took)
		ours += run
		return err
	})
	if res.Case.Pools > 0 {
		each(func(r *resting, _ found) error { return h.reload(ctx, r) })
	}
	each(func(r *resting, _ found) error {
		r.sample.Others = from.others(to, ours, int64(took))
		r.row.Rounds = append(r.row.Rounds, r.sample)
		return nil
	})
	return ctx.Err()
}

// startResting starts and checks a contestant or its cluster. The caller stops r.members, even
// after an error.
func (h *harness) startResting(ctx context.Context, r *resting, f found, c Case, ports []int) (err error) {
	if c.Members > 0 {
		r.members, err = h.startCluster(ctx, f, c, ports)
		return err
	}
	m, err := h.checked(ctx, f, c, ports, -1)
	if err != nil {
		return err
	}
	r.members = []*runner{m}
	if c.Pools == 0 {
		return nil
	}
	r.sample.Start = m.startup.Seconds()
	// Work that continues after the first response would slow the start of the next contestant.
	_, err = r.awaitIdle(ctx, seconds(h.o.settle/32), 0.5)
	return err
}

// usage returns the total usage of all members, and the processes of each. It lists them again,
// because a proxy may answer before it has started all its workers.
func (r *resting) usage() (u Usage, pids [][]int, err error) {
	for _, m := range r.members {
		own, err := tree(m.process.cmd.Process.Pid)
		if err != nil {
			return u, nil, err
		}
		pids = append(pids, own)
	}
	u, err = usage(slices.Concat(pids...))
	return u, pids, err
}

// read fills in the sample with the means per member, and returns the CPU time of all members since
// r.before.
func (r *resting) read(took time.Duration) (run int64, err error) {
	after, pids, err := r.usage()
	if err != nil {
		return 0, err
	}
	s := &r.sample
	n := int64(len(r.members))
	run = after.Run - r.before.Run
	s.Seconds = took.Seconds()
	s.RSS = after.RSS / n
	s.IdleCPU = float64(run) / 1e6 / s.Seconds / float64(n)
	s.Wakeups = float64(after.Switches-r.before.Switches) / s.Seconds / float64(n)
	for _, own := range pids {
		private, shared, err := footprint(own)
		if err != nil {
			return run, err
		}
		s.Private += private / n
		s.Shared += shared / n
	}
	return run, nil
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
