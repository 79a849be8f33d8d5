//go:build linux

package engine

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func TestReleaseIsEvenlyPacedAndMeetsDeadline(t *testing.T) {
	const second = time.Second
	for name, c := range map[string]struct {
		clients, rate int
		limit         time.Duration
		drains        bool
		from, to      time.Duration // the period in which clients are released
		most          int           // per second
		advice        string
	}{
		"few clients":                     {5, 500, 30 * second, true, 0, second / 2, 5, ""},
		"at the rate":                     {300, 100, 30 * second, true, 0, 3 * second, 110, ""},
		"without a deadline":              {300, 100, noDeadline, true, 0, 3 * second, 110, ""},
		"short deadline":                  {300, 10, 8 * second, true, 0, 5 * second, 66, "--drain 34s "},
		"after an upgrade":                {300, 100, 20 * second, false, 13 * second, 17 * second, 110, ""},
		"short deadline after an upgrade": {300, 10, 8 * second, false, 0, 5 * second, 66, "--upgrade-drain 34s "},
	} {
		s := newStormLoop(t, serveTCP, core.MoveSettings{Rate: c.rate})
		var log strings.Builder
		s.loop.engine.opts.Log = slog.New(slog.NewTextHandler(&log, nil))
		all := s.clients(c.clients, "hello")
		began := s.kernel.now
		s.loop.engine.planRelease(c.limit, c.drains)
		var gone []time.Time
		for s.kernel.now.Sub(began) < c.to+2*releaseEvery {
			s.run(1, nil)
			for i, f := range all {
				if f != nil && (f.closed || s.conn(f).tunnel.leaving()) {
					gone = append(gone, s.kernel.now)
					all[i] = nil
				}
			}
		}
		if len(gone) != c.clients || gone[0].Sub(began) < c.from || busiestSecond(gone) > c.most {
			t.Errorf("%s: %d clients were released, up to %d per second; want %d, up to %d per second, none before %v", name, len(gone), busiestSecond(gone), c.clients, c.most, c.from)
		}
		if !strings.Contains(log.String(), c.advice) || (c.advice == "" && log.Len() > 0) {
			t.Errorf("%s: log = %q, want the advice %q (or an empty log without advice)", name, log.String(), c.advice)
		}
		if s.run(releaseMargin-maxWait, nil); len(s.records) != c.clients {
			t.Errorf("%s: %d connections ended by the deadline, want %d", name, len(s.records), c.clients)
		}
	}
}

func TestReleaseLeavesOtherPoolsAlone(t *testing.T) {
	s := newStormLoop(t, serveTCP, core.MoveSettings{})
	c := s.client(1<<20, "hello")
	s.loop.engine.ReleaseWithin(time.Second)
	if s.run(5*time.Second, nil); c.closed {
		t.Error("ReleaseWithin closed a connection of a pool without moves")
	}
}

func TestReleaseWithinShortensAHandOverAndClosesBacklogs(t *testing.T) {
	s := newStormLoop(t, serveTCP, core.MoveSettings{Rate: 1, LimitsNew: true})
	s.clients(6, "hello")
	s.loop.engine.planRelease(time.Hour, false)
	if s.run(time.Second, nil); len(s.records) != 0 {
		t.Fatalf("a connection ended in the first second of an hour's handover, want none: %+v", s.last())
	}
	s.loop.engine.ReleaseWithin(time.Minute)
	if s.run(4*time.Second, nil); len(s.records) != 6 || len(s.dialled) != 2 {
		t.Errorf("after ReleaseWithin: %d connections ended and %d had dialed, want 6 and 2", len(s.records), len(s.dialled))
	}
}
