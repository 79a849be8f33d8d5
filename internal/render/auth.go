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

// withReservedRules returns a copy of cfg in which header rules remove the removedFields of each route.
func withReservedRules(cfg *core.Config) *core.Config {
	result := *cfg
	result.Listeners = slices.Clone(cfg.Listeners)
	for i := range result.Listeners {
		l := &result.Listeners[i]
		l.Routes = slices.Clone(l.Routes)
		for j, r := range l.Routes {
			for _, name := range removedFields(r) {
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

// removedFields returns the client's fields that r does not forward.
func removedFields(r *core.Route) []string {
	if r.DropsPathFields {
		return append(slices.Clip(r.Reserved), "X-Rewrite-URL", "X-Original-URL")
	}
	return r.Reserved
}

func replacesField(rules []core.HeaderRule, name string) bool {
	return slices.ContainsFunc(rules, func(rule core.HeaderRule) bool { return !rule.Append && route.SameField(rule.Name, name) })
}
