package render

import (
	"bytes"
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// hasSecrets reports whether a text that was rendered from cfg may hold a credential: the value of an environment
// variable, or of a header or parameter whose name suggests one.
func hasSecrets(text []byte, cfg *core.Config) bool {
	isInText := func(v core.Variable) bool { return bytes.Contains(text, []byte(v.Value)) }
	if slices.ContainsFunc(cfg.Variables.Distinct(), isInText) || len(cfg.Variables.In("headers"))+len(cfg.Variables.In("match")) > 0 { // those may be escaped
		return true
	}
	setsSecret := func(rule core.HeaderRule) bool { return len(rule.Values) > 0 && route.IsSecretName(rule.Name) }
	needsSecret := func(f core.FieldMatch) bool { return f.Exact != "" && route.IsSecretName(f.Name) }
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		if slices.ContainsFunc(l.Settings.Headers.Request, setsSecret) {
			return true
		}
		for _, r := range l.Routes {
			if slices.ContainsFunc(r.Headers.Request, setsSecret) || slices.ContainsFunc(r.Match.Fields, needsSecret) || slices.ContainsFunc(r.Match.Query, needsSecret) {
				return true
			}
		}
	}
	return false
}
