package config

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"time"
	"unicode"

	"roost/internal/core"
	"roost/internal/format/htpasswd"
	"roost/internal/format/textfile"
	"roost/internal/traffic/route"
)

const (
	defaultRealm       = "Restricted"
	defaultAuthTimeout = 5 * time.Second
	maxRealm           = 128
)

// authDraft holds the positions of a route's auth settings.
type authDraft struct {
	at, users, pool, port, path value
}

// authSetting declares a route's authentication. It must follow the match, and precede the settings
// that can use {user}.
func (r *routeDraft) authSetting(d *decoder) setting {
	return setting{name: "auth", kind: "a block of settings", nested: true, ifWritten: true, read: func(v value) { r.readAuth(d, v) },
		doc: "Lets only authenticated requests pass; see [Authentication](../guide/authentication.md). Set `users` for basic auth, or `pool` and `path` for forward auth. It applies after `allow` and the rate limits by client. Like `allow`, it covers other spellings of the route's paths, a final extension, and the paths below them."}
}

func (r *routeDraft) readAuth(d *decoder, v value) {
	a := &core.Auth{}
	at := &authDraft{at: v}
	basic := func(s setting) setting { return onlyWithout(d, v, "pool", s) }
	forward := func(s setting) setting { return onlyWithout(d, v, "users", s) }
	before := d.found.count(Error)
	d.section(v,
		setting{name: "users", kind: "file", read: func(v value) { a.Users = d.usersFile(v) },
			doc: "For basic auth: an htpasswd file with bcrypt hashes, as `htpasswd -B` writes it. Changes to the file take effect without a reload. The cost may be up to 17, and slows only the first request, because passwords are cached. An invalid line locks out only its user, with a warning, and an unreadable file gives all users a 503. So does a check that waits for 10 s behind wrong passwords."}.storeIn(&at.users),
		basic(setting{name: "realm", kind: "text", def: defaultRealm, read: func(v value) { a.Realm = d.realm(v) },
			doc: "For basic auth: the name under which browsers remember the password. Give routes of one host different realms if they have different users."}),
		forward(setting{name: "pool", kind: "name of a pool", read: func(v value) {
			if text, ok := d.text(v); ok {
				a.PoolID = core.PoolID(text)
			}
		}, doc: "For forward auth: the pool of the service that decides about each request. Its `fallback` pool is never used for that."}.storeIn(&at.pool)),
		forward(d.portName(&a.Port, "Which of the `ports` of the service's nodes is called. You can leave it out if each node has only one.").storeIn(&at.port)),
		forward(setting{name: "host", kind: "host", read: func(v value) { a.Host = d.authHost(v) },
			doc: "For forward auth: the `Host` header that the service gets, with an optional port. Set it for a service that accepts only the site's own name, such as Vouch. The default is the pool's `tls.server_name`, the name of its `dns:` or `srv:` source unless that has an underscore, or else the node's address. It is never the client's `Host`, which could select another site of the service's web server."}),
		forward(setting{name: "path", kind: "path", read: func(v value) { a.Path = d.authPath(v) },
			doc: "For forward auth: the path that the service gets, with an optional query. It is required, because a wrong path that responds with 200 would admit everybody. The listener's `request_headers` apply to this request, but not the route's. If the service sets cookies, the response gets `Cache-Control: private`."}.storeIn(&at.path)),
		forward(setting{name: "copy", kind: "names of headers", read: func(v value) {
			d.oneOrMore(v, core.MaxCopiedFields, func(v value) { d.readCopiedField(v, a) })
		}, doc: "For forward auth: the headers of the service's response that are copied to the request. Keys and `request_headers` see them. The client's own are always removed, in any spelling such as `x_user`, also if the service sends none."}),
		forward(d.duration("timeout", defaultAuthTimeout.String(), time.Millisecond, time.Minute, &a.Timeout,
			"For forward auth: how long the service may take. After that the request is refused. The default leaves time to refresh a session at an identity provider.")),
	)
	r.auth = at
	r.rt.Auth = a
	switch {
	case d.collect != nil || d.found.count(Error) > before:
	case !at.users.written() && a.PoolID == "":
		d.fail(v, CodeMissing, "write users: FILE for basic auth, or pool and path for forward auth", "auth needs users or a pool")
	case !a.IsBasic() && !at.path.written():
		d.fail(v, CodeMissing, "write for example path: /oauth2/auth", "forward auth needs the path at which the service checks requests")
	case a.IsBasic() && slices.Contains(route.Captures(r.rt.Match.Paths), "user"):
		d.fail(r.paths, CodeConflict, "give the capture another name", "with basic auth, {user} is the authenticated user, so a capture cannot have this name")
	}
}

// onlyWithout marks a setting of one kind of auth. The block's setting other selects the other kind.
func onlyWithout(d *decoder, block value, other string, s setting) setting {
	read := s.reader()
	s.read = func(v value) {
		switch {
		case !block.contains(other):
			read(v)
		case v.isExplicit():
			d.fail(v, CodeConflict, "a route has either basic auth (users, realm) or forward auth (pool, path, copy)", "%s cannot be combined with %s", s.name, other)
		}
	}
	return s
}

// maxUserWarnings keeps the lines of one htpasswd file from displacing all other warnings.
const maxUserWarnings = 5

// usersFile validates an htpasswd file, once for all routes, and returns its path. The file is no part of
// the configuration, because the balancer follows its changes without a reload.
func (d *decoder) usersFile(v value) string {
	name := d.fileName(v)
	if name == "" || slices.Contains(d.usersFiles, name) {
		return name
	}
	d.usersFiles = append(d.usersFiles, name)
	text, err := d.readLarge(name)
	if err != nil {
		d.fail(v, CodeFile, "create it with htpasswd -cB FILE USER", "the users cannot be read: %v", err)
		return name
	}
	if len(text) > htpasswd.MaxFile {
		d.fail(v, CodeFile, "use forward auth for this many users", "%s is larger than %d MiB", name, htpasswd.MaxFile>>20)
		return name
	}
	users, mistakes := htpasswd.Parse(text)
	if _, err := textfile.Decode(text); err != nil && len(users) == 0 {
		d.fail(v, CodeFile, "", "%s cannot be used: %v", name, err)
		return name
	}
	for _, m := range mistakes[:min(len(mistakes), maxUserWarnings)] {
		d.warn(v, CodeFile, m.Fix, "%s:%d: %s; this user cannot log in", name, m.Line, m.What)
	}
	if len(users)+len(mistakes) == 0 {
		d.warn(v, CodeFile, "add one with htpasswd -B FILE USER", "%s has no users, so all requests are refused", name)
	}
	return name
}

func (d *decoder) realm(v value) string {
	text, ok := d.text(v)
	invalid := func(c rune) bool { return unicode.IsControl(c) || c == '"' || c == '\\' }
	if ok && (text == "" || len(text) > maxRealm || strings.ContainsFunc(text, invalid)) {
		d.fail(v, CodeValue, "", "a realm has 1 to %d bytes, without double quotes, backslashes or control characters", maxRealm)
	}
	return text
}

func (d *decoder) authHost(v value) string {
	text, ok := d.text(v)
	if host := route.WithoutPort(text); strings.ContainsAny(text, "/${") || (host != text && !isPort(text[len(host)+1:])) {
		d.fail(v, CodeValue, "write a fixed name, such as app.example.com; the client's host is in X-Forwarded-Host", "%s is not a host with an optional port", quoted(text))
	} else if ok {
		d.host(v, host, forDialling)
	}
	return text
}

func (d *decoder) authPath(v value) string {
	text, ok := d.text(v)
	switch {
	case !ok:
	case strings.Contains(text, "://") && !strings.HasPrefix(text, "/"):
		d.fail(v, CodeValue, "put the service's address in its pool, and write only the path here", "this is a URL, not a path")
	case !strings.HasPrefix(text, "/"):
		d.fail(v, CodeValue, "write for example /oauth2/auth", "%s does not begin with a slash", quoted(text))
	case len(text) > route.MaxText:
		d.fail(v, CodeRange, "", "the path has more than %d bytes", route.MaxText)
	case strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c > '~' || strings.ContainsRune(`#{}"\`, c) }):
		d.fail(v, CodeValue, "write it percent-encoded, without placeholders", "%s is not a valid request path", quoted(text))
	}
	return text
}

func (d *decoder) readCopiedField(v value, a *core.Auth) {
	name, ok := d.text(v)
	if !ok {
		return
	}
	rule, err := route.ParseHeaderRule(name)
	isName := func(other string) bool { return route.SameField(other, name) }
	switch {
	case err != nil:
		d.failSyntax(v, CodeValue, err)
	case rule.Append || strings.Contains(name, "*"):
		d.fail(v, CodeValue, "list the name of each header", "%s is not the name of a header", quoted(name))
	case isWrittenByRoost(name):
		d.fail(v, CodeForbidden, "leave it out", "%s cannot be copied, because Roost writes it itself", name)
	case isName("set-cookie"):
		d.fail(v, CodeForbidden, "leave it out", "%s is not a request header; the service's cookies always reach the client", name)
	case slices.ContainsFunc(a.Copy, isName):
		d.fail(v, CodeDuplicate, "", "%s appears twice", quoted(name))
	default:
		a.Copy = append(a.Copy, name)
	}
}

func isWrittenByRoost(field string) bool {
	names := []string{"host", "forwarded", "x-forwarded-for", "x-forwarded-proto", "x-forwarded-host"}
	return slices.ContainsFunc(names, func(name string) bool { return route.SameField(name, field) })
}

// hasUser reports whether the route has basic auth, even if that has errors.
func (r *routeDraft) hasUser() bool { return r.auth != nil && r.auth.users.written() }

// resolveAuth finds the pools of forward auth, and lets routes with equal settings share one Auth.
func (d *decoder) resolveAuth(f *configDraft, pools []string, refs map[core.PoolID]core.PoolRef) {
	var shared map[string]*core.Auth
	for _, r := range f.routesAndRules() {
		a := r.rt.Auth
		if a == nil {
			continue
		}
		if a.PoolID != "" {
			d.findAuthPool(f, r, pools, refs)
		}
		r.rt.Auth = cached(&shared, fmt.Sprintf("%#v", *a), func(string) *core.Auth { return a })
	}
}

func (d *decoder) findAuthPool(f *configDraft, r *routeDraft, pools []string, refs map[core.PoolID]core.PoolRef) {
	a := r.rt.Auth
	ref, ok := refs[a.PoolID]
	if !ok {
		d.fail(r.auth.pool, CodePool, d.suggest(string(a.PoolID), pools), "there is no pool %s", quoted(string(a.PoolID)))
		return
	}
	a.Pool = ref
	f.pools[ref].checkAuthPort(d, r)
	if tls := f.pools[ref].conf.Settings.TLS; a.Host == "" && (tls == nil || tls.ServerName == "") {
		a.Host = f.pools[ref].authHostOfSources(d, r)
	}
}

// authHostOfSources returns the name under which DNS lists the nodes of an authentication service, or "" if the pool
// has no such source. Those nodes are addresses, for which a web server may select a default site that admits everybody.
//
// A name with an underscore, such as that of a Compose service, is no host name, and servers such as Django refuse it.
func (p *poolDraft) authHostOfSources(d *decoder, r *routeDraft) string {
	var hosts []string
	for _, s := range p.conf.Sources {
		name := strings.TrimSuffix(s.Name, ".")
		switch s.Scheme {
		case "dns":
			hosts = append(hosts, net.JoinHostPort(name, s.Port))
		case "srv":
			for strings.HasPrefix(name, "_") { // as in _http._tcp.auth.internal
				_, name, _ = strings.Cut(name, ".")
			}
			hosts = append(hosts, name)
		}
	}
	hosts = slices.DeleteFunc(hosts, func(host string) bool { return strings.Contains(host, "_") })
	if len(hosts) == 0 {
		return ""
	}
	isOtherName := func(host string) bool { return route.WithoutPort(host) != route.WithoutPort(hosts[0]) }
	if slices.ContainsFunc(hosts, isOtherName) {
		d.fail(r.auth.at, CodeMissing, "write for example host: "+hosts[0]+" in auth", "pool %s has several names, so the Host for its service is unknown", p.conf.ID)
	}
	return hosts[0]
}

func (p *poolDraft) checkAuthPort(d *decoder, r *routeDraft) {
	if port := r.rt.Auth.Port; port != "" {
		p.usePort(d, r.auth.port, port)
	} else if i := p.ambiguousNode(); i >= 0 && !r.broken {
		names := p.portNames(i)
		d.fail(r.auth.at, CodeNodePort, fmt.Sprintf("write for example port: %s in auth", names[0]),
			"auth names no port, but node %s has several: %s", quoted(string(p.conf.Intent.Nodes[i].ID)), strings.Join(names, ", "))
	}
}
