package catchup

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const ms = time.Millisecond

var errRefused = errors.New("connection refused")

func from(ids ...core.MemberID) []Want { return []Want{{Version: "1", From: ids}} }

// play runs a schedule until the given time, and returns the peer and the time of each fetch.
// respond returns the result of a fetch, or false if the fetch hangs.
func play(s *Schedule, now, until mono.Time, respond func(Fetch) (ends bool, err error)) (log []string) {
	for now <= until {
		due, next := s.Due(now)
		for _, f := range due {
			log = append(log, fmt.Sprint(f.From, "@", int64(now)/int64(ms)))
			if ends, err := respond(f); ends {
				s.Done(f, err, now)
			}
		}
		if len(due) == 0 {
			now = next
		}
	}
	return log
}

func hang(Fetch) (bool, error)    { return false, nil }
func fail(Fetch) (bool, error)    { return true, errRefused }
func succeed(Fetch) (bool, error) { return true, nil }

func TestRetryPolicy(t *testing.T) {
	for _, c := range []struct {
		name    string
		wants   []Want
		respond func(Fetch) (bool, error)
		want    []string
	}{
		{"a silent peer is tried once", from("a", "b", "c"), hang, []string{"a@0", "b@100", "c@300"}},
		{"a failure leads to the next peer at once", from("a", "b"), fail, []string{"a@0", "b@0", "a@200", "b@600", "a@1400", "b@3000", "a@6200", "b@9400"}},
		{"a want that is not withdrawn backs off", from("a"), succeed, []string{"a@0", "a@100", "a@300", "a@700", "a@1500", "a@3100", "a@6300", "a@9500"}},
		{"one success satisfies a want with Once", []Want{{From: []core.MemberID{"a", "b"}, Once: true}}, succeed, []string{"a@0"}},
		{"a want without peers", from(), fail, nil},
	} {
		var s Schedule
		s.Set(Tables, c.wants, 0)
		if got := play(&s, 0, mono.Time(10_000*ms), c.respond); !slices.Equal(got, c.want) {
			t.Errorf("%s: fetches %v, want %v", c.name, got, c.want)
		}
	}
}

func TestNewVersionOrPeerEndsTheBackoff(t *testing.T) {
	for _, next := range []Want{{Version: "2", From: []core.MemberID{"a"}}, {Version: "1", From: []core.MemberID{"b"}}} {
		var s Schedule
		s.Set(Edits, from("a"), 0)
		play(&s, 0, mono.Time(7000*ms), fail)
		s.Set(Edits, []Want{next}, mono.Time(7000*ms))
		if due, _ := s.Due(mono.Time(7000 * ms)); len(due) != 1 {
			t.Errorf("after Set(%+v), %d fetches are due, want 1", next, len(due))
		}
	}
}

func TestResponseForAnOldVersionDoesNotSatisfyTheNewOne(t *testing.T) {
	var s Schedule
	want := Want{Version: "1", From: []core.MemberID{"a"}, Once: true}
	s.Set(Edits, []Want{want}, 0)
	due, _ := s.Due(0)
	want.Version = "2"
	s.Set(Edits, []Want{want}, mono.Time(ms))
	s.Done(due[0], nil, mono.Time(2*ms))
	if got := play(&s, mono.Time(2*ms), mono.Time(1000*ms), succeed); !slices.Equal(got, []string{"a@2"}) {
		t.Errorf("fetches after the response for the old version: %v, want [a@2]", got)
	}
}

func TestSilentPeerDoesNotBlockOthers(t *testing.T) {
	var wants []Want
	for i := range 100 {
		for _, id := range []core.MemberID{"a", "b"} {
			wants = append(wants, Want{Subject: fmt.Sprint(id, i), From: []core.MemberID{id}, Once: true})
		}
	}
	var s Schedule
	s.Set(Keys, wants, 0)
	fetches := map[core.MemberID]int{}
	play(&s, 0, 0, func(f Fetch) (bool, error) {
		fetches[f.From]++
		return f.From == "b", nil
	})
	if fetches["a"] != maxRunning || fetches["b"] != 100 {
		t.Errorf("fetches by peer: %v, want %d from the silent one and 100 from the other", fetches, maxRunning)
	}
}

func TestLastingFailureIsSettledAndReported(t *testing.T) {
	var s Schedule
	s.Set(Tables, from("a", "b"), 0)
	if s.Settled() {
		t.Error("Settled is true before any fetch")
	}
	play(&s, 0, mono.Time(4000*ms), fail)
	if lags := s.Lags(mono.Time(4000*ms), 0); !s.Settled() || lags != nil {
		t.Errorf("after 4 s: Settled is %t, and Lags %v; want true and none", s.Settled(), lags)
	}
	s.Set(Tables, []Want{{Version: "2", From: []core.MemberID{"a"}}}, mono.Time(4000*ms))
	lags := s.Lags(mono.Time(5000*ms), 0)
	if len(lags) != 1 || lags[0].Since.UnixNano() != 0 || lags[0].Error != errRefused.Error() || lags[0].String() != "lacks the tables of a" {
		t.Errorf("Lags = %+v, want the tables since the first version, with the error", lags)
	}
	s.Set(Tables, nil, mono.Time(5000*ms))
	if lags := s.Lags(mono.Time(5000*ms), 0); lags != nil {
		t.Errorf("Lags = %v after the want was withdrawn, want nil", lags)
	}
}
