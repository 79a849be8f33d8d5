package main

import (
	"context"
	"time"
)

// measureChecks is like measure, for a Checking case. Only one contestant runs at a time, because the checks of one
// would keep the CPUs awake for the others, and could not be told apart from theirs.
func (h *harness) measureChecks(ctx context.Context, c Case, rounds int, ports []int, upstreamPID int) (Result, error) {
	res := Result{Case: c}
	entrants := h.entrants(c)
	for _, f := range entrants {
		res.Rows = append(res.Rows, f.emptyRow())
	}
	for n := range rounds {
		for i, f := range entrants {
			row := &res.Rows[i]
			if row.Invalid != "" {
				continue
			}
			s, err := h.sampleChecks(ctx, f, c, ports, upstreamPID)
			if ctx.Err() != nil {
				return res, ctx.Err()
			}
			if err != nil {
				row.Invalid = firstLine(err.Error())
				continue
			}
			row.Rounds = append(row.Rounds, s)
		}
		h.note("%s: round %d of %d", c.Name, n+1, rounds)
	}
	res.settle()
	return res, nil
}

// sampleChecks starts a contestant, measures its first seconds, verifies it, and measures it at rest.
func (h *harness) sampleChecks(ctx context.Context, f found, c Case, ports []int, upstreamPID int) (s Sample, err error) {
	r, err := h.start(ctx, f, c, ports, -1)
	if err != nil {
		return s, err
	}
	defer r.process.stop()
	if err := sleep(ctx, seconds(c.EarlySeconds)-r.startup); err != nil {
		return s, err
	}
	if r.pids, err = tree(r.process.cmd.Process.Pid); err != nil {
		return s, err
	}
	early, err := usage(r.pids)
	if err != nil {
		return s, err
	}
	if err := check(ctx, r.target, c.Front); err != nil {
		return s, err
	}
	if err := sleep(ctx, seconds(h.o.settle)); err != nil {
		return s, err
	}
	s, err = h.watchChecks(ctx, r, upstreamPID)
	s.Start = r.startup.Seconds()
	s.Early = early.total().Seconds()
	return s, err
}

// memoryReadings is how often the memory is read while a contestant rests. The highest reading counts, because a
// heap grows between collections.
const memoryReadings = 20

// watchChecks measures a contestant that has no clients, and counts each connection that it opens as a check.
func (h *harness) watchChecks(ctx context.Context, r *runner, upstreamPID int) (s Sample, err error) {
	load := Load{PIDs: r.pids, Ours: []int{upstreamPID}}
	began := time.Now()
	before, err := load.look(began)
	if err != nil {
		return s, err
	}
	openedBefore, err := connectionsOpened()
	if err != nil {
		return s, err
	}
	var private, shared int64
	for range memoryReadings {
		if err := sleep(ctx, seconds(h.o.rest/memoryReadings)); err != nil {
			return s, err
		}
		var now int64
		if now, shared, err = footprint(r.pids); err != nil {
			return s, err
		}
		private = max(private, now)
	}
	after, err := load.look(began)
	if err != nil {
		return s, err
	}
	opened, err := connectionsOpened()
	if err != nil {
		return s, err
	}
	s = between(before, after, opened-openedBefore, 0, 0, &Hist{})
	s.IdleCPU = float64(after.proxy.Run-before.proxy.Run) / 1e6 / s.Seconds
	s.Wakeups = float64(after.proxy.Switches-before.proxy.Switches) / s.Seconds
	s.Private = private
	s.Shared = shared
	return s, r.setup.c.checkRate(s.Requests, after.at-before.at)
}
