package explain

import (
	"fmt"

	"roost/internal/core"
	"roost/internal/traffic/rate"
)

// limit records the rate limits that count the request. It must be called after the key is known.
func (s *steps) limit(rt *core.Route) {
	if s.a.Allowed != nil && !*s.a.Allowed {
		return
	}
	client := rate.NetworkText(rate.Client(s.facts.Request.Client).Network())
	for _, r := range rt.Rates {
		subject := "client " + client
		switch {
		case !r.ByKey:
		case s.a.Pool == "": // refused before its key was read
			continue
		case s.hasOwnKey:
			subject = "the key"
		default:
			subject += ", because the request has no key"
		}
		s.a.Rates = append(s.a.Rates, fmt.Sprintf("%s with a burst of %d, counted for %s", rate.Text(r), r.Burst, subject))
	}
}
