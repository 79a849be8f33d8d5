package scene

import (
	"reflect"
	"slices"
	"testing"
)

func TestGeneratorDrawsEveryKindAndEvent(t *testing.T) {
	drawn := map[string]bool{}
	for i := range uint64(400) {
		s := Generate(i/2 + i%2*FirstOverlap)
		drawn[string(s.Kind)] = true
		for _, e := range s.Events {
			drawn[string(e.Action)] = true
			drawn["variant "+string(e.Variant)] = true
		}
		fields := reflect.ValueOf(s)
		for field, value := range fields.Fields() {
			drawn[field.Name] = drawn[field.Name] || !value.IsZero()
		}
	}
	const kinds, actions, variants = 7, 18, 10 + 1 // with the empty one
	if want := kinds + actions + variants + reflect.TypeFor[Scene]().NumField(); len(drawn) != want {
		t.Errorf("400 scenes have %d kinds, actions, variants and fields, want %d: %v", len(drawn), want, drawn)
	}
	for name, set := range drawn {
		if !set {
			t.Errorf("none of 400 scenes sets %s", name)
		}
	}
}

func TestEverySeriesEndsInTimeToWatchTheRecovery(t *testing.T) {
	for id := uint64(FirstSeries); id < FirstSeries+400; id++ {
		events := Generate(id).Events
		endsLate := func(e Event) bool { return e.At+e.For > lastFaultEnd }
		if len(events) == 0 || slices.ContainsFunc(events, endsLate) {
			t.Errorf("scene %d has the faults %+v, want some, and none after %v s", id, events, lastFaultEnd)
		}
	}
}

func TestReduceKeepsOnlyWhatIsNeeded(t *testing.T) {
	s := Scene{Balancers: 3, InFlight: 4, Retries: 1, Noise: 1, Events: []Event{{Action: Add}, {Action: Hang}, {Action: Burst}}}
	got := Reduce(s, func(s Scene) bool { return s.InFlight > 0 && slices.Contains(s.Events, Event{Action: Hang}) })
	if want := (Scene{Balancers: 1, InFlight: 4, Noise: 0.1, Events: []Event{{Action: Hang}}}); !reflect.DeepEqual(got, want) {
		t.Errorf("Reduce = %+v, want %+v", got, want)
	}
}
