package config

// A condition that never matches costs an open route its traffic, which somebody notices. On a restricted route, it
// leaves the pages open and nothing fails. A doubt about such a condition is therefore an error.

import "roost/internal/traffic/route"

// conditionAdvice is advice on a condition that may never match.
type conditionAdvice struct {
	at   value
	code Code
	advice
}

// adviseCondition is like decoder.advise, but postpones a doubt until the route's restrictions are known.
func (r *routeDraft) adviseCondition(d *decoder, v value, code Code, a advice) {
	if a.isCertain {
		d.advise(v, code, a)
	} else if a.problem != "" {
		r.doubts = append(r.doubts, conditionAdvice{v, code, a})
	}
}

func (r *routeDraft) reportDoubts(d *decoder) {
	for _, c := range r.doubts {
		c.isCertain = route.Conceals(&r.rt)
		d.advise(c.at, c.code, c.advice)
	}
}
