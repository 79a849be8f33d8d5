package scene

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
)

// dice draws numbers with two significant digits, so that scenes are easy to read.
type dice struct{ *rand.Rand }

func twoDigits(x float64) float64 {
	if x == 0 {
		return 0
	}
	scale := math.Pow(10, 1-math.Floor(math.Log10(x)))
	return math.Round(x*scale) / scale
}

func (d dice) uniform(low, high float64) float64 { return twoDigits(low + d.Float64()*(high-low)) }

// spread draws a number whose logarithm is uniform.
func (d dice) spread(low, high float64) float64 {
	return twoDigits(low * math.Pow(high/low, d.Float64()))
}

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

func oneOf[T any](d dice, values ...T) T { return values[d.IntN(len(values))] }

// FirstCut is the number from which the events of scenes are Pause and Isolate. They have a range of their own, so that
// other scenes keep their numbers, and so that the network alone is to blame for each logout.
const FirstCut = 1_000_000

// Generate returns the scene with a number.
func Generate(id uint64) Scene {
	d := dice{rand.New(rand.NewPCG(id, 1))}
	if id >= FirstSeries {
		return d.drawSeries(id)
	}
	if id >= FirstOverlap {
		return d.drawOverlap(id)
	}
	s := Scene{ID: id, Kind: oneOf(d, Cache, Cache, Functions, Functions, Cookie, Session, Conversations)}
	s.Balancers = oneOf(d, 1, 1, 3)
	s.GRPC = (s.Kind == Functions || s.Kind == Session) && d.oneIn(5)
	d.drawNodes(&s)
	d.drawKeys(&s)
	d.drawClients(&s)
	if id >= FirstCut {
		s.Events = d.drawCuts()
		return s
	}
	for range oneOf(d, 0, 1, 1, 1, 2, 2, 2, 3, 3) {
		e := d.drawEvent(&s)
		s.HTTPCheck = s.HTTPCheck || e.Action == Checks
		s.Events = append(s.Events, e)
	}
	slices.SortStableFunc(s.Events, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	return s
}

func (d dice) drawNodes(s *Scene) {
	s.Nodes = int(d.spread(2, 12.4))
	s.Busy = d.uniform(0.05, 0.8)
	if d.oneIn(10) {
		s.Busy = d.uniform(0.8, 1)
	}
	d.drawWorkers(s)
	s.Cancels = d.oneIn(2)
	s.HTTPCheck = d.oneIn(2)
	if d.oneIn(3) || ((s.Kind == Conversations || s.Busy > 0.6) && d.oneIn(2)) { // operators limit busy nodes
		s.InFlight = int(math.Ceil(float64(s.Workers) * d.spread(1, 4) / float64(s.Balancers)))
	}
	if d.oneIn(4) {
		s.WarmUp = d.spread(5, 40)
		s.SlowStart = oneOf(d, 0, s.WarmUp, 30)
	}
}

func (d dice) drawWorkers(s *Scene) {
	// Fewer calls would show little, and more would cost too much time.
	leastRate := 8.0
	mostRate := 50.0
	leastService := 0.01
	if s.Kind == Conversations {
		leastRate = 3
		mostRate = 15
		leastService = 0.3
	}
	for s.Workers == 0 || s.Rate() < leastRate || s.Rate() > mostRate {
		s.Workers = int(d.spread(1, 33))
		s.Service = d.spread(leastService, 4)
	}
}

func (d dice) drawKeys(s *Scene) {
	s.Noise = oneOf(d, 0.1, 0.5, 1)
	switch {
	case s.HasSessions():
		s.Keys = int(d.spread(30, 2000))
		s.Zipf = d.uniform(0, 0.6)
	case s.Kind == Conversations:
		s.ColdWork = oneOf(d, 0.5, 1, 2)
	case d.oneIn(10): // no keys
	default:
		s.Keys = int(d.spread(1, 5000))
		s.Zipf = d.uniform(0, 1.2)
		s.Unequal = oneOf(d, 0, 0.5, 1)
		s.ColdWait = d.spread(0.1, 3)
		s.ColdWork = oneOf(d, 0.0, 0, 1, 4)
		if s.Busy > 0.5 { // such a pool would not survive its first cold node
			s.ColdWork = min(s.ColdWork, 1)
		}
	}
}

func (d dice) drawClients(s *Scene) {
	coldCall := s.Service*(1+s.ColdWork) + s.ColdWait
	s.Patience = twoDigits(max(d.spread(1, 20), 4*s.Service+coldCall))
	s.Impatient = oneOf(d, 0, 0, 0.05, 0.3)
	s.Retries = oneOf(d, 0, 0, 1, 3)
	s.Posts = oneOf(d, 0, 0.2, 1)
	switch {
	case s.Kind == Conversations:
		s.Posts = 1
		s.Patience = twoDigits(3 * s.Patience)
	case s.GRPC:
		s.Posts = 1
	case d.oneIn(8):
		s.Beacons = 0.1
		s.Cancels = false // such an application would lose its beacons
	}
}

func (d dice) drawEvent(s *Scene) Event {
	e := Event{Action: oneOf(d, Slow, Hang, Fail, Checks, Crash, Vanish, Poison, Add, Grow, Remove, Rollout, Rollout, Rollout, Burst, Flood, Flood)}
	e.At = math.Round(CountsFrom + 5 + 120*d.Float64())
	switch e.Action {
	case Slow, Hang, Fail, Checks, Crash, Vanish:
		d.drawFault(&e)
	case Poison:
		e.Size = oneOf(d, 1.0, 1, 3)
		e.For = d.spread(1, 15)
	case Add:
		e.Part = oneOf(d, 0, 0, 0.5, 1)
	case Grow:
		e.Size = d.uniform(1.3, 2.2)
		e.Gap = d.spread(2, 30)
	case Remove:
		e.For = d.spread(2, 30)
		e.Pick = d.uniform(0, 0.99)
	case Rollout:
		e.Variant = oneOf(d, Kubernetes, Kubernetes, ECS, Nomad, AddFirst, AddFirst, Restart, Recreate)
		e.For = d.spread(1, 20)
		e.Part = 1
		switch e.Variant {
		case Recreate:
			e.For = d.spread(2, 10)
		case AddFirst, Restart:
			e.Part = oneOf(d, 0, 0.5, 1)
			e.Pick = d.uniform(0, 0.99)
			e.Gap = d.spread(1, 60)
		}
	case Burst:
		e.For = d.spread(1, 20)
		e.Size = d.spread(1.3, min(4, 2/s.Busy))
	case Flood:
		e.Variant = oneOf(d, KnownKey, NewKey, SlowKey, BrokenKey)
		e.For = d.spread(2, 60)
		e.Size = d.uniform(0.2, 0.2+(1.1-s.Busy)*float64(s.Nodes)) // up to a little more than the pool has to spare
	}
	return e
}

func (d dice) drawFault(e *Event) {
	e.Part = oneOf(d, 0, 0, 0, 0, 0.5, 1)
	e.Pick = d.uniform(0, 0.99)
	e.For = d.spread(2, 120)
	if e.Part == 1 { // no balancer helps while all nodes fail
		e.For = d.spread(1, 15)
	}
	switch e.Action {
	case Slow:
		e.Size = d.spread(1.3, 10)
	case Fail:
		e.Size = oneOf(d, 0.1, 0.3, 0.5, 1)
	}
}

// drawCuts draws up to three faults of the network, one after the other.
func (d dice) drawCuts() (events []Event) {
	at := CountsFrom
	for range oneOf(d, 1, 1, 2, 3) {
		e := Event{Action: oneOf(d, Pause, Isolate), At: at + d.uniform(5, 30), For: d.spread(0.3, 120), Part: 1}
		if e.Action == Pause {
			e.Part = oneOf(d, 0, 0, 0.5)
			e.Pick = d.uniform(0, 0.99)
		}
		at = math.Ceil(e.At + e.For)
		if at < End {
			events = append(events, e)
		}
	}
	return events
}
