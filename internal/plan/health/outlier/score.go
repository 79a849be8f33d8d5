package outlier

import (
	"math"

	"roost/internal/core/mono"
)

// worseBy is the factor by which a node's part of bad responses must exceed that of the other nodes.
const worseBy = 1.5

// tally counts responses.
type tally struct{ bad, good int }

func (t tally) all() int           { return t.bad + t.good }
func (t tally) plus(u tally) tally { return tally{t.bad + u.bad, t.good + u.good} }
func (t tally) part() float64      { return float64(t.bad) / float64(max(t.all(), 1)) }

// likelihood returns the log-likelihood of the responses, if each is bad with their own probability.
func (t tally) likelihood() float64 {
	if t.bad == 0 || t.good == 0 {
		return 0
	}
	return float64(t.bad)*math.Log(t.part()) + float64(t.good)*math.Log(1-t.part())
}

// score is a run of a node's responses, beside those of the other nodes in the same time. A run begins
// with a bad response, and lasts while the node is clearly worse. The zero value is no run.
type score struct {
	own, others tally
	began       mono.Time
}

// add extends the run, and reports whether the new responses have ended it. The run ends when the node's part of bad
// responses falls below least, or below worseBy times that of the other nodes.
func (s *score) add(own, others tally, least float64, now mono.Time) (ended bool) {
	if s.own.bad == 0 {
		if own.bad == 0 {
			return false
		}
		s.began = now
	}
	s.own = s.own.plus(own)
	s.others = s.others.plus(others)
	if ended = s.own.part() < max(least, worseBy*s.others.part()); ended {
		*s = score{}
	}
	return ended
}

// surprise returns the natural logarithm of the odds against the node being like the others (a G-test).
func (s *score) surprise() float64 {
	return s.own.likelihood() + s.others.likelihood() - s.own.plus(s.others).likelihood()
}
