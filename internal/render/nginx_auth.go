package render

// This file renders basic auth in nginx. The guards of a server store the realm and the file in variables,
// so that the check also applies in the location of another route.

import (
	"fmt"
	"slices"

	"roost/internal/core"
)

func hasBasicAuth(r *core.Route) bool { return r.Auth != nil && r.Auth.IsBasic() }

// authDirectives returns the directives that precede the guards in each of a listener's servers.
func (n *nginx) authDirectives(l *core.Listener) string {
	if !slices.ContainsFunc(l.Routes, hasBasicAuth) {
		return ""
	}
	n.servers.note("", "listener %s: nginx hashes the password of every request in its event loop, so keep the bcrypt cost low", l.Name)
	return "\tset $roost_realm off;\n\tset $roost_users \"\";\n" +
		"\tsatisfy all;\n\tauth_basic $roost_realm;\n\tauth_basic_user_file $roost_users;\n"
}

// requirePassword returns the directives that select the file and the realm of r.
func (n *nginx) requirePassword(r *core.Route) string {
	realm, _ := n.escape(r.Auth.Realm) // a realm has no control characters
	switch {
	case r.Reply != nil:
		n.broken.add(nil, r, authSetting, "nginx would send the route's own response before it checks the password")
	case !isPath(r.Auth.Users):
		n.broken.add(nil, r, authSetting, "the name of its file has unusual characters")
	case realm == "off":
		n.broken.add(nil, r, authSetting, "this realm disables authentication in nginx")
	}
	return fmt.Sprintf(`set $roost_realm "%s"; set $roost_users "%s";`, realm, r.Auth.Users)
}

// authGuard returns the directives that require r's password if the variable subject matches one of exprs, or
// always if there are none. nginx checks only one file, so it rejects a request that needs two.
func (n *nginx) authGuard(l *core.Listener, r *core.Route, subject string, exprs []string) string {
	action := n.requirePassword(r)
	if isClearOnly(l) && !r.NamesListener {
		action = httpsRedirect(l)
	}
	b := &writer{notes: n.servers.notes}
	b.comment("\t", "route %s needs a password for these paths in any spelling", r.Name)
	b.line("\tset $roost_earlier $roost_users;")
	if exprs == nil {
		b.line("\t%s", action)
	}
	for _, expr := range exprs {
		b.line("\tif (%s ~ \"^%s\") { %s }", subject, expr, action)
	}
	b.line("\tif ($roost_earlier = \"\") { set $roost_earlier $roost_users; }")
	b.line("\tif ($roost_earlier != $roost_users) { return 400; }")
	return b.String()
}
