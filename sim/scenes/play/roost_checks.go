package play

import (
	"net/netip"
	"reflect"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/plan/health/probe"
)

// roostCheck runs the health checks of one node, at the times that package probe decides.
type roostCheck struct {
	*roost
	target  core.Target
	timing  probe.Timing
	planned int  // counts the plans; only the last one holds
	running bool // a check is under way
	hurried bool // meanwhile
}

func (r *roost) setTargets(targets []core.Target) {
	old := r.checks
	r.checks = map[core.NodeID]*roostCheck{}
	for _, t := range targets {
		c := old[t.Node]
		if c == nil || !reflect.DeepEqual(c.target, t) {
			c = &roostCheck{roost: r, target: t}
			c.plan(c.timing.First(&t, r.jitter.Float64()))
		}
		r.checks[t.Node] = c
	}
}

// hurry handles ProbeNow. c may be nil. Scenes have the default interval, so Timing.Advance does not apply.
func (c *roostCheck) hurry() {
	switch {
	case c == nil:
	case c.running:
		c.hurried = true
	case c.timing.Hurry(c.time()):
		c.plan(0)
	}
}

func (c *roostCheck) plan(wait time.Duration) {
	c.planned++
	planned := c.planned
	c.after(wait.Seconds(), func() {
		if c.planned == planned && c.checks[c.target.Node] == c {
			c.run()
		}
	})
}

func (c *roostCheck) run() {
	t := &c.target
	found := c.check(c.nodeAt(netip.MustParseAddrPort(t.Addr)))
	took := time.Duration(2 * roundTrip * float64(time.Second))
	if found == checkHangs || found == checkSilent {
		took = t.Settings.Timeout
	}
	c.running = true
	c.after(took.Seconds(), func() {
		if c.checks[t.Node] != c {
			return
		}
		c.running = false
		c.plan(c.timing.Next(took, c.jitter.Float64()))
		if c.hurried {
			c.hurried = false
			c.hurry()
		}
		result := core.ProbeResult{Pool: t.Pool, Node: t.Node, Addr: t.Addr, OK: found == checkPasses, At: c.monoNow()}
		if !result.OK {
			result.Reason = "the check failed"
			result.MachineAnswered = found == checkRefused || found == checkFails
			result.Declined = found == checkFails
			result.NotListening = found == checkRefused
			result.Connected = found == checkFails || found == checkHangs
		}
		c.step(control.Probed{ProbeResult: result})
	})
}
