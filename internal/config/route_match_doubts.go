package config

// A condition that never matches costs an open route its traffic, which somebody notices. On a route that keeps
// strangers out, it leaves the pages open and nothing fails. A doubt about such a condition is therefore an error.
//
// decoder.advise and decoder.warn apply this rule to every value within a match, so their callers need not know it.

import (
	"strings"

	"roost/internal/traffic/route"
)

// conditionAdvice is advice on a condition of the route that is being read.
type conditionAdvice struct {
	at   value
	code Code
	advice
}

// routeOfCondition returns the path of the route in whose match v lies. ok is false for other values.
func routeOfCondition(v value) (path string, ok bool) {
	path, rest, _ := strings.Cut(v.path, ".")
	list, _, _ := strings.Cut(path, "[")
	setting, _, _ := strings.Cut(rest, ".")
	return path, sameName("routes", list) && sameName("match", setting)
}

// reportDoubts reports the advice that had to wait until the restrictions of r were known.
func (r *routeDraft) reportDoubts(d *decoder) {
	cached(&d.conceals, r.at.path, func(string) bool { return route.Conceals(&r.rt) })
	doubts := d.doubts
	d.doubts = nil
	for _, c := range doubts {
		d.advise(c.at, c.code, c.advice)
	}
}
