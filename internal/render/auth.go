package render

import (
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

const authSetting = "auth"

// refuseAuth records the authentication of l that the program cannot enforce. rendersBasic is set for nginx.
func (all *RuleErrors) refuseAuth(l *core.Listener, rendersBasic bool) {
	if redirectsAll(l) {
		return
	}
	for _, r := range l.Routes {
		switch {
		case r.Auth == nil:
		case !r.Auth.IsBasic():
			all.add(l, r, authSetting, "nginx's auth_request drops the service's redirects, and HAProxy cannot call a service; let Roost serve this listener")
		case !rendersBasic:
			all.add(l, r, authSetting, "HAProxy cannot read an htpasswd file, and a copy would keep removed users; let Roost or nginx serve this listener")
		}
	}
}

// withReservedRules returns a copy of cfg in which header rules remove the Reserved fields of each route. If any
// route drops the fields that name another path, its whole listener does, because nginx cannot render the rules of some routes.
func withReservedRules(cfg *core.Config) *core.Config {
	result := *cfg
	result.Listeners = slices.Clone(cfg.Listeners)
	for i := range result.Listeners {
		l := &result.Listeners[i]
		l.Routes = slices.Clone(l.Routes)
		dropsPathFields := slices.ContainsFunc(l.Routes, func(r *core.Route) bool { return r.DropsPathFields })
		for _, name := range [...]string{"X-Rewrite-URL", "X-Original-URL"} {
			rules := l.Settings.Headers.Request
			if dropsPathFields && !redirectsAll(l) && !replacesField(rules, name) {
				l.Settings.Headers.Request = slices.Concat([]core.HeaderRule{{Name: name}}, rules)
			}
		}
		for j, r := range l.Routes {
			for _, name := range r.Reserved {
				if !replacesField(l.Settings.Headers.Request, name) && !replacesField(r.Headers.Request, name) {
					edited := *l.Routes[j]
					edited.Headers.Request = slices.Concat([]core.HeaderRule{{Name: name}}, edited.Headers.Request)
					l.Routes[j] = &edited
				}
			}
		}
	}
	return &result
}

func replacesField(rules []core.HeaderRule, name string) bool {
	return slices.ContainsFunc(rules, func(rule core.HeaderRule) bool { return !rule.Append && route.SameField(rule.Name, name) })
}
