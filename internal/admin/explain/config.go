package explain

import (
	"fmt"
	"slices"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// AddConfigNotes adds notes about settings that qualify an explanation but are not part of a
// snapshot.
func AddConfigNotes(a *api.Explanation, cfg *core.Config) {
	for i := range cfg.Listeners {
		switch l := &cfg.Listeners[i]; {
		case l.Name != a.Listener:
		case l.Service != "":
			// Replace the note about a 404, which clients of a local service never get.
			a.Notes = []string{fmt.Sprintf("the program of service %s accepts this listener's connections, so no route applies", l.Service)}
		case l.ServedBy != "":
			a.Notes = append(a.Notes, fmt.Sprintf("%s serves this listener and may choose another node; this is the node that Roost would choose", l.ServedBy))
		}
	}
	for i := range cfg.Pools {
		if p := &cfg.Pools[i]; !a.Live && p.ID == a.Pool && len(p.Sources) > 0 {
			a.Notes = append(a.Notes, fmt.Sprintf("nodes from %s are not included; only a running balancer discovers them", p.Sources[0]))
		}
	}
}

// LimitToRoost returns an error in place of a key's nodes if only another program serves its pool. It adds a warning if
// such a program serves some of the pool's routes.
func LimitToRoost(k api.Key, cfg *core.Config) (api.Key, error) {
	if cfg == nil || len(cfg.Render) == 0 {
		return k, nil
	}
	for i := range cfg.Pools {
		if p := &cfg.Pools[i]; p.ID == k.Pool && p.ServedBy != "" {
			return api.Key{}, &core.ChangeError{Code: core.CodeBadChange,
				Text: fmt.Sprintf("%s serves pool %q and places keys by its own hash, so Roost does not know the node of a key", p.ServedBy, p.ID)}
		}
	}
	usesPool := func(r *core.Route) bool { return r.Reply == nil && r.PoolID == k.Pool }
	for i := range cfg.Listeners {
		if l := &cfg.Listeners[i]; l.ServedBy != "" && k.Warning == "" && slices.ContainsFunc(l.Routes, usesPool) {
			k.Warning = fmt.Sprintf("this does not hold for listener %s, where %s places keys by its own hash", l.Name, l.ServedBy)
		}
	}
	return k, nil
}

// hideVariables replaces the values of environment variables with their names, in the texts that
// are made from settings.
func hideVariables(a *api.Explanation, vs core.Variables) {
	hide := func(setting string, texts ...*string) {
		in := vs.In(setting)
		for _, text := range texts {
			*text = in.Hide(*text)
		}
	}
	hide(".key", &a.Key, &a.KeyProgram)
	hide(".redirect", &a.Location)
	hide(".rewrite", &a.Target)
	hide(".respond", &a.ContentType)
	hide("cookie", &a.CookieAttributes)
	for _, changes := range [][]api.HeaderChange{a.RequestHeaders, a.ResponseHeaders} {
		for i := range changes {
			hide("headers.", &changes[i].Value)
		}
	}
	ofRoutes := vs.In("routes[").Distinct()
	for _, texts := range [][]string{a.Notes, a.Rates, a.Auth, a.BodyParts} {
		for i := range texts {
			texts[i] = ofRoutes.Hide(texts[i])
		}
	}
}
