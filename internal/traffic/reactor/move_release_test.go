//go:build linux

package reactor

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
		from, to      time.Duration // between which they go
		most          int           // in a second
		advice        string
	}{
		"few":                 {5, 500, 30 * second, true, 0, second / 2, 5, ""},
		"at the rate":         {300, 100, 30 * second, true, 0, 3 * second, 110, ""},
		"without a deadline":  {300, 100, noDeadline, true, 0, 3 * second, 110, ""},
		"in haste":            {300, 10, 8 * second, true, 0, 5 * second, 66, "--drain 34s "},
		"after an upgrade":    {300, 100, 20 * second, false, 13 * second, 17 * second, 110, ""},
		"upgraded, and haste": {300, 10, 8 * second, false, 0, 5 * second, 66, "--upgrade-drain 34s "},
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
					gone, all[i] = append(gone, s.kernel.now), nil
				}
			}
		}
		if len(gone) != c.clients || gone[0].Sub(began) < c.from || busiestSecond(gone) > c.most {
			t.Errorf("%s: %d have gone, %d in one second", name, len(gone), busiestSecond(gone))
		}
		if !strings.Contains(log.String(), c.advice) || c.advice == "" && log.Len() > 0 {
			t.Errorf("%s: the log has %q", name, log.String())
		}
		if s.run(releaseMargin-maxWait, nil); len(s.records) != c.clients {
			t.Errorf("%s: %d have ended by the deadline", name, len(s.records))
		}
	}
}

func TestReleaseLeavesOtherPoolsAlone(t *testing.T) {
	s := newStormLoop(t, serveTCP, core.MoveSettings{})
	c := s.client(1<<20, "hello")
	s.loop.engine.ReleaseWithin(time.Second)
	if s.run(5*time.Second, nil); c.closed {
		t.Error("it was sent away")
	}
}

func TestReleaseWithinShortensAHandOverAndClosesBacklogs(t *testing.T) {
	s := newStormLoop(t, serveTCP, core.MoveSettings{Rate: 1, LimitsNew: true})
	s.clients(6, "hello")
	s.loop.engine.planRelease(time.Hour, false)
	if s.run(time.Second, nil); len(s.records) != 0 {
		t.Fatalf("%+v", s.last())
	}
	s.loop.engine.ReleaseWithin(time.Minute)
	if s.run(4*time.Second, nil); len(s.records) != 6 || len(s.dialled) != 2 {
		t.Errorf("%d have ended, %d were connected", len(s.records), len(s.dialled))
	}
}
