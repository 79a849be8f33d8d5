package scene

import "math"

// FirstOverlap is the number from which scenes have faults that overlap, open connections, and the settings that
// operators choose for failures. All their faults end in time to watch the recovery. HAProxy has no model for them.
const FirstOverlap = 2_000_000

// lastFaultEnd leaves a minute after the faults.
const lastFaultEnd = End - 60

func (d dice) drawOverlap(id uint64) Scene {
	s := Scene{ID: id, Kind: oneOf(d, Cache, Cache, Functions, Cookie, Cookie, Session, Conversations, Rooms, Tenants)}
	s.Balancers = oneOf(d, 1, 1, 1, 3)
	s.GRPC = (s.Kind == Functions || s.Kind == Session) && d.oneIn(5)
	d.drawSmallPool(&s)
	d.drawKeys(&s)
	if s.HasSessions() {
		s.Keys = int(d.spread(20, 200)) // so that each key has many calls
	}
	d.drawClients(&s)
	d.drawSettings(&s)
	switch {
	case s.Kind == Rooms:
		s.Sockets = s.Keys
	case s.HasSessions() && !s.GRPC:
		s.Sockets = oneOf(d, 0, 20)
	}
	first := d.drawFailure(math.Round(CountsFrom + 5 + 10*d.Float64()))
	s.Events = []Event{first}
	if !d.oneIn(3) {
		s.Events = append(s.Events, d.drawFailure(math.Round(first.At+first.For*d.Float64()/2)))
	}
	return s
}

func (d dice) drawSmallPool(s *Scene) {
	s.Nodes = oneOf(d, 1, 2, 2, 2, 3, 3, 4, 6)
	s.Busy = d.spread(0.05, 0.6)
	d.drawWorkers(s)
	s.Cancels = d.oneIn(2)
	s.ChecksQueue = d.oneIn(2)
}

func (d dice) drawSettings(s *Scene) {
	s.NoCheck = d.oneIn(8)
	s.HTTPCheck = !s.NoCheck && !d.oneIn(3)
	s.Fallback = oneOf(d, "", "", "", "", Refuse, Spare)
	s.Tries = oneOf(d, 0, 0, 0, 0, 1, 2)
	if s.HasOwners() {
		s.HoldFor = oneOf(d, "", "", "", "0s", "1s", "2999ms")
	}
	if d.oneIn(2) {
		s.InFlight = int(math.Ceil(float64(s.Workers) * d.spread(1, 4) / float64(s.Balancers)))
	}
}

func (d dice) drawFailure(at float64) Event {
	e := Event{Action: oneOf(d, Slow, Slow, Hang, Stall, Fail, Checks, Crash, Vanish, Vanish, Pause, Isolate, Flap, Replace, Rollout), At: at}
	e.Part = oneOf(d, 0, 0, 0, 0.5, 1)
	e.Pick = d.uniform(0, 0.99)
	e.For = min(oneOf(d, d.spread(1, 40), d.uniform(40, 100)), lastFaultEnd-at)
	switch e.Action {
	case Slow:
		e.Size = d.spread(1.3, 10)
	case Fail:
		e.Size = oneOf(d, 0.1, 0.3, 0.5, 1, 1)
	case Isolate:
		e.Part = 1
	case Flap:
		e.Size = d.uniform(1, 3)
		e.Gap = d.spread(0.5, 5)
	case Rollout:
		e.Variant = Recreate
		e.Part = 1
		e.For = d.spread(2, 10)
	}
	return e
}
