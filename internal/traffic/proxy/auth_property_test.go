package proxy_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/core"
)

var seeds = flag.Uint64("seeds", 100, "number of generated configurations with forward auth")

type generator struct{ *rand.Rand }

func (g generator) oneOf(options ...string) string { return options[g.IntN(len(options))] }

// config returns a file that restricts at least /admin/* of pool app on app.test, and the headers that
// the nodes of app trust.
func (g generator) config() (text string, trusted []string) {
	const auth = "auth: { pool: login, path: /check, copy: Remote-User }, "
	rules := func() string {
		return g.oneOf("", "", `request_headers: { X-User: "{header:Remote-User}" }, `, `request_headers: { +X-User: "u-{header:remote-user}" }, `,
			"request_headers: { Host: app.internal }, ")
	}
	host := func() string { return g.oneOf("", "", "host: app.test, ") }
	pattern := g.oneOf("", "path: /*", "path: /admin/*", "path: [ /admin/*, /static/* ]")
	routes := []string{fmt.Sprintf("{ match: { %s%s }, %s%spool: app }", host(), pattern, auth, rules())}
	for _, prefix := range []string{"/static", "/v1", "/open"} {
		if g.IntN(2) == 0 {
			sibling := fmt.Sprintf("{ match: { %spath: %s/* }, %s%spool: %s }", host(), prefix, g.oneOf("", auth),
				g.oneOf("", "rewrite: /*, ", "rewrite: /static/*, "), g.oneOf("app", "app", "spare"))
			routes = slices.Insert(routes, g.IntN(len(routes)+1)/2, sibling)
		}
	}
	if strings.Contains(pattern, "admin") {
		routes = append(routes, "{ match: { "+host()+" }, pool: app }")
	}
	routes = slices.Insert(routes, 0, "{ match: { host: public.test }, pool: sorry }", "{ match: { path: /spare/* }, pool: spare }")
	text = fmt.Sprintf(`
listeners:
  first: { %saddress: ":8080" }
  second: { address: ":8081", trusted_proxies: 10.9.9.9 }
pools:
  app: { nodes: "10.0.0.1:80", fallback: %s }
  spare: { nodes: "10.0.0.2:80" }
  sorry: { nodes: "10.0.0.3:80" }
  login: { nodes: "10.0.0.4:80", fallback: %s }
routes:
  - %s
`, rules(), g.oneOf("try", "spare"), g.oneOf("try", "refuse", "sorry"), strings.Join(routes, "\n  - "))
	trusted = []string{"Remote-User", "Remote_User", "Remote.User", "X.Real.IP", "X_Forwarded_For"}
	if strings.Contains(text, "X-User") {
		trusted = append(trusted, "X-User", "X_User", "X.User")
	}
	return text, trusted
}

func (g generator) target() string {
	return g.oneOf("", "", "/static", "/static", "/v1", "/open", "/v1/static", g.oneOf("//static", "/static;v", "/v1//static", "/;v")) +
		g.oneOf("/", "/", g.oneOf("//", "/;v/", "/;/"), g.oneOf("//", "/./", "/../", "/%2e%2e/", "/..%2F", "/..;/", `/..\`)) +
		g.oneOf("admin", "admin", "%61dmin", "page") + g.oneOf("/x", "/x", "/a%2Fb", ";v/x", "//x") +
		g.oneOf("", "", g.oneOf(";jsessionid=1", ";.css", ";/a.css", "//")) + g.oneOf("", "?q=1")
}

// decodedPath reads a target as a service does.
func decodedPath(target string) string {
	raw, _, _ := strings.Cut(target, "?")
	decoded, _ := url.PathUnescape(raw)
	return decoded
}

func isService(q sent) bool { return q.pool == "login" && q.Host == "10.0.0.4:80" }

var parameters = regexp.MustCompile(`;[^/]*`)

// cleanPath reads a target as a servlet container does.
func cleanPath(target string) string {
	return path.Clean("/" + parameters.ReplaceAllString(strings.ReplaceAll(decodedPath(target), `\`, "/"), ""))
}

// servedPaths returns the paths that different nodes read in a target.
func servedPaths(target string) []string {
	beforeSemicolon, _, _ := strings.Cut(target, ";")
	paths := []string{cleanPath(target), cleanPath(beforeSemicolon)}
	if u, err := url.Parse(target); err == nil && u.Host != "" {
		paths = append(paths, cleanPath(u.EscapedPath()))
	}
	return paths
}

// respondAsServers plays a service with public style sheets and a public /static/, in which it merges
// slashes. All other pools and sites respond with 200.
func respondAsServers(q sent) string {
	uri := decodedPath(q.Header.Get("X-Forwarded-Uri"))
	switch {
	case !isService(q), strings.HasPrefix(strings.TrimLeft(uri, "/"), "static/"), strings.HasSuffix(uri, ".css"):
		return "200 OK"
	case q.Header.Get("Cookie") == "user=ann":
		return "200 OK\r\nRemote-User: ann"
	}
	return "401 Unauthorized"
}

func TestNoRequestReachesARestrictedPathWithoutConsent(t *testing.T) {
	var files, admitted, rewritten uint64
	spellings := map[string]int{}
	for seed := range *seeds {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		text, trusted := g.config()
		_, diags := config.Parse("roost.yaml", []byte(text))
		if diags.Failed() || slices.ContainsFunc(diags, func(d config.Diagnostic) bool { return d.Code == config.CodeBypass }) {
			continue
		}
		files++
		s := newSite(t, text)
		s.respond = respondAsServers
		for i := range 200 {
			if i == 150 {
				s.snap.Pool("login").Nodes[0].EffectiveWeight = 0 // it fails its health checks
				s.snap.Pool("login").Seal()
			}
			target := g.target()
			forged := g.oneOf(trusted...)
			v := s.get(core.ListenerID(g.IntN(2)), target, g.oneOf("Host: app.test", "Host: APP.test:80", "Host: public.test"),
				g.oneOf("Cookie: user=ann", "Cookie: a=b"), forged+": forged")
			if v.node.pool != "app" {
				continue
			}
			if h := v.node.Header; slices.Contains(h.Values(forged), "forged") || strings.Contains(h.Get("X-User"), "forged") || len(h["Remote-User"]) > 1 {
				t.Fatalf("seed %d: GET %s reached the node with the headers %v, want one user and none forged:%s", seed, target, h, text)
			}
			for kind, served := range servedPaths(v.node.RequestURI) {
				// A route for /admin/* does not cover //host/admin, so only a check that took place must allow for it.
				if !strings.HasPrefix(served, "/admin/") || (kind == 2 && len(v.subrequests) == 0) {
					continue
				}
				consents := func(q sent) bool {
					return isService(q) && path.Clean(decodedPath(q.Header.Get("X-Forwarded-Uri"))) == served && strings.HasPrefix(respondAsServers(q), "200")
				}
				if !slices.ContainsFunc(v.subrequests, consents) {
					t.Fatalf("seed %d: request %d for %s reached %s without the service's consent:%s", seed, i, target, served, text)
				}
				admitted++
				isRewritten := v.node.RequestURI != target
				if isRewritten {
					rewritten++
				}
				for _, mark := range []string{";", "//"} {
					if strings.Contains(target, mark) {
						spellings[fmt.Sprintf("%s rewritten=%t", mark, isRewritten)]++
					}
				}
			}
		}
	}
	t.Logf("%d files admitted %d readings of restricted paths, %d after a rewrite; spellings: %v", files, admitted, rewritten, spellings)
	if files < *seeds/3 || rewritten == 0 || admitted == rewritten || len(spellings) < 4 {
		t.Error("the generator covers too little")
	}
}
