package scene

import "slices"

// Reduce removes events and properties from a scene, as long as holds is true of the result.
func Reduce(s Scene, holds func(Scene) bool) Scene {
	for i := len(s.Events) - 1; i >= 0; i-- {
		fewer := s
		fewer.Events = slices.Delete(slices.Clone(s.Events), i, i+1)
		if holds(fewer) {
			s = fewer
		}
	}
	for _, simplify := range []func(*Scene) bool{
		func(s *Scene) bool { return set(&s.Balancers, 1) },
		func(s *Scene) bool { return set(&s.GRPC, false) },
		func(s *Scene) bool { return set(&s.Cancels, false) },
		func(s *Scene) bool { return set(&s.WarmUp, 0) },
		func(s *Scene) bool { return set(&s.Zipf, 0) },
		func(s *Scene) bool { return set(&s.Unequal, 0) },
		func(s *Scene) bool { return set(&s.Noise, 0.1) },
		func(s *Scene) bool { return set(&s.ColdWait, 0) },
		func(s *Scene) bool { return set(&s.ColdWork, 0) },
		func(s *Scene) bool { return set(&s.Impatient, 0) },
		func(s *Scene) bool { return set(&s.Retries, 0) },
		func(s *Scene) bool { return set(&s.Beacons, 0) },
		func(s *Scene) bool { return s.Kind != Conversations && !s.GRPC && set(&s.Posts, 0) },
		func(s *Scene) bool { return set(&s.InFlight, 0) },
		func(s *Scene) bool { return set(&s.HTTPCheck, false) },
		func(s *Scene) bool { return set(&s.SlowStart, 0) },
	} {
		if simpler := s; simplify(&simpler) && holds(simpler) {
			s = simpler
		}
	}
	return s
}

// set assigns a value, and reports whether that was a change.
func set[T comparable](field *T, value T) bool {
	changed := *field != value
	*field = value
	return changed
}
