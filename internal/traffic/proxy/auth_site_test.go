package proxy_test

import (
	"bufio"
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/proxy"
)

// site drives exchanges through a configuration, as an engine does.
type site struct {
	*testing.T
	snap    *core.Snapshot
	respond func(subrequest sent) string // returns the status and the fields
}

// sent is a request that an exchange has written for a node.
type sent struct {
	*http.Request
	pool core.PoolID
}

// visit holds the results of a client's request.
type visit struct {
	subrequests []sent
	node        sent   // zero unless the request was forwarded
	reply       string // the code of a local reply, or the head of a denial
}

func newSite(t *testing.T, text string) *site {
	cfg, diags := config.Parse("roost.yaml", []byte(text))
	if diags.Failed() {
		t.Fatalf("the configuration is rejected: %v\n%s", diags, text)
	}
	snap, err := control.Assemble(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return &site{T: t, snap: snap, respond: func(sent) string { return "200 OK\r\nRemote-User: ann" }}
}

func (s *site) parse(kind h1.Kind, text string) *h1.Head {
	var p h1.Parser
	p.Reset(kind)
	h := new(h1.Head)
	if _, err := p.Parse([]byte(text), h); err != nil {
		s.Fatalf("Parse(%q): %v", text, err)
	}
	return h
}

func (s *site) get(listener core.ListenerID, target string, fields ...string) (v visit) {
	const now = 1e18
	rnd := rand.New(rand.NewPCG(1, 2))
	x := proxy.Exchange{Env: &proxy.Env{Random: rnd.Uint64, Scratch: core.Scratch{Text: func(b []byte) string { return string(b) }}}}
	defer x.Abandon()
	text := "GET " + target + " HTTP/1.1\r\n" + strings.Join(fields, "\r\n") + "\r\n\r\n"
	peer := &proxy.Peer{Listener: listener, Addr: netip.MustParseAddr("10.9.9.9")}
	reply, ok := x.Accept(s.snap, peer, s.parse(h1.Request, text), text, now, now)
	for ok {
		var need proxy.Need
		need, reply = x.Next(now)
		if need == proxy.NeedService {
			x.BeginSubrequest(now)
		}
		if need == proxy.NeedReply || x.Choose(1, now) != core.NoObstacle {
			break
		}
		head := string(x.AppendRequest(nil))
		r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(head)))
		if err != nil {
			s.Fatalf("ReadRequest(%q): %v", head, err)
		}
		out := sent{r, x.Pool.ID}
		if need == proxy.NeedNode {
			v.node = out
			break
		}
		v.subrequests = append(v.subrequests, out)
		answer := "HTTP/1.1 " + s.respond(out) + "\r\nContent-Length: 0\r\n\r\n"
		h := s.parse(h1.Response, answer)
		if x.HandleResponse(h, answer, now) != proxy.Granted {
			v.reply = string(x.AppendResponse(nil, h, answer, now))
			return v
		}
		x.TakeGrant(h, answer)
		x.End(core.StageDone, core.NoFault, nil, now)
		x.SubrequestPassed()
	}
	v.reply = reply.Code
	return v
}

const siteConfig = `
listeners: { web: { address: ":8080", trusted_proxies: 10.9.9.9, request_headers: { Host: app.internal } } }
routes:
  - { match: { path: /admin/* }, auth: { pool: login, path: /, copy: Remote-User }, pool: app }
  - { match: { path: /v1/* }, rewrite: /*, pool: app }
  - { match: { path: /wiki/* }, rewrite: /*, auth: { pool: login, path: / }, pool: wiki }
  - { match: { path: "/img/{name}" }, rewrite: "/data/{name}.png", auth: { pool: login, path: / }, pool: wiki }
  - { pool: app }
pools:
  app: { nodes: "10.0.0.1:80" }
  wiki: { nodes: "10.0.0.2:80" }
  login: { nodes: "10.0.0.3:443", tls: { server_name: login.example.com } }
`

func TestServiceJudgesTheClientsURLAndThenTheRestrictedPath(t *testing.T) {
	s := newSite(t, siteConfig)
	for target, want := range map[string]string{
		"/%61dmin/a%2Fb?q=//;": "[/admin/a%2Fb?q=//;][] ",
		"/v1/admin/x?q":        "[/v1/admin/x?q][] [/admin/x?q][/v1/admin/x?q] ",
		"/wiki/admin/x":        "[/wiki/admin/x][] ",
		"/v1/x":                "",
		"/open//x;y":           "",
		"/admin/a/../x":        "path_ambiguous",
		"/admin/..;/x":         "path_ambiguous",
		"/admin/x;a/%2e%2e/y":  "path_ambiguous",
		"/admin/x;a%2F..%2Fy":  "path_ambiguous",
		"/ADMIN;a/x":           "path_ambiguous",
		"/;%2Fadmin/admin/x":   "path_ambiguous",
		"/img/a.db;":           "path_ambiguous",
		"/admin%2Fx":           "path_ambiguous",
		"/v1/ADMIN/x":          "path_ambiguous",
	} {
		v := s.get(0, target, "Host: h")
		got := v.reply
		for _, q := range v.subrequests {
			got += fmt.Sprintf("%v%v ", q.Header["X-Forwarded-Uri"], q.Header["X-Auth-Request-Redirect"])
		}
		if got != want {
			t.Errorf("GET %s: got %q, want %q", target, got, want)
		}
	}
}

func TestServiceJudgesEachReadingOfAPath(t *testing.T) {
	s := newSite(t, siteConfig)
	for _, c := range []struct{ target, judged, forwarded string }{
		{"/admin/x;.css?a;b//", "/admin/x;.css?a;b// /admin/x?a;b//", ""},
		{"/admin;jsessionid=1", "/admin;jsessionid=1 /admin", ""},
		{"/admin/a//%62/", "/admin/a//b/ /admin/a/b/", ""},
		{"/admin/a%3Bb", "/admin/a%3Bb", ""},
		{"/admin/a;v/b;w", "/admin/a;v/b;w /admin/a/b /admin/a", ""},
		{"//admin/a%20b", "//admin/a%20b /admin/a%20b /a%20b", ""},
		{"//admin/x", "//admin/x /admin/x /x", ""},
		{"/v1//admin/x", "/v1//admin/x /v1/admin/x /admin/x", "/admin/x"},
		{"/v1/admin/x;v", "/v1/admin/x;v /v1/admin/x /admin/x;v /admin/x", "/admin/x;v"},
		{"/wiki/Steins;Gate", "/wiki/Steins;Gate /wiki/Steins", "/Steins;Gate"},
	} {
		s.respond = func(sent) string { return "200 OK" }
		v := s.get(0, c.target, "Host: h")
		var judged []string
		for i, q := range v.subrequests {
			judged = append(judged, q.Header.Get("X-Forwarded-Uri"))
			if got := q.Header.Get("X-Auth-Request-Redirect"); i > 0 && got != c.target {
				t.Errorf("GET %s: a login at check %d returns to %q, want the client's URL", c.target, i, got)
			}
		}
		if got := strings.Join(judged, " "); got != c.judged || v.reply != "" {
			t.Errorf("GET %s: the service judged %q with the reply %q, want %q and none", c.target, got, v.reply, c.judged)
			continue
		}
		if want := cmp.Or(c.forwarded, c.target); v.node.RequestURI != want {
			t.Errorf("GET %s: the node got %s, want %s", c.target, v.node.RequestURI, want)
		}
		for _, denied := range judged {
			s.respond = func(q sent) string {
				if q.Header.Get("X-Forwarded-Uri") == denied {
					return "403 Forbidden"
				}
				return "200 OK"
			}
			if got := s.get(0, c.target, "Host: h").reply; !strings.Contains(got, "403") {
				t.Errorf("GET %s with %s denied: got %q, want the service's 403", c.target, denied, got)
			}
		}
	}
}

func TestNodeGetsTheFieldsOfTheFirstReadingThatHasAny(t *testing.T) {
	s := newSite(t, siteConfig)
	s.respond = func(q sent) string {
		if uri := q.Header.Get("X-Forwarded-Uri"); !strings.Contains(uri, ";") {
			return "200 OK\r\nRemote-User: " + uri
		}
		return "200 OK"
	}
	v := s.get(0, "/admin/a;v/b", "Host: h")
	if v.reply != "" {
		t.Fatalf("got the reply %q, want none", v.reply)
	}
	if got, want := fmt.Sprint(v.node.Header["Remote-User"]), "[/admin/a/b]"; got != want {
		t.Errorf("the node got Remote-User %s, want %s", got, want)
	}
}

func TestChecksWithDifferentHostsBothApply(t *testing.T) {
	s := newSite(t, `
listeners: { web: { address: ":8080", request_headers: { Host: app.internal } } }
routes:
  - { match: { path: /admin/* }, auth: { pool: login, host: "admin.test:8443", path: / }, pool: app }
  - { auth: { pool: login, host: app.test, path: / }, pool: app }
pools:
  app: { nodes: "10.0.0.1:80" }
  login: { nodes: "10.0.0.3:443", tls: { server_name: login.example.com } }
`)
	for target, want := range map[string]string{"/x": "[app.test]", "/admin;v": "[app.test app.test admin.test:8443 admin.test:8443]"} {
		var hosts []string
		for _, q := range s.get(0, target, "Host: other.test").subrequests {
			hosts = append(hosts, q.Host)
		}
		if got := fmt.Sprint(hosts); got != want {
			t.Errorf("GET %s: the service got the hosts %s, want %s", target, got, want)
		}
	}
}

func TestSubrequestHasTheServicesHostAndProxyCredentials(t *testing.T) {
	s := newSite(t, siteConfig)
	v := s.get(0, "/admin/", "Host: h", "Proxy-Authorization: Basic eA==", "X-Forwarded-Proto: wss")
	q := v.subrequests[0]
	if got, want := fmt.Sprint(q.Host, q.Header["Proxy-Authorization"], q.Header["X-Forwarded-Proto"]), "login.example.com[Basic eA==] [https]"; got != want {
		t.Errorf("the service got %s, want %s", got, want)
	}
	if got := v.node.Header["Proxy-Authorization"]; got != nil {
		t.Errorf("the node got Proxy-Authorization %q, want none", got)
	}
	s.respond = func(sent) string { return "407 Log In\r\nProxy-Authenticate: Basic" }
	if got := s.get(0, "/admin/", "Host: h").reply; !strings.Contains(got, "Proxy-Authenticate: Basic") {
		t.Errorf("the client got %q, want the service's challenge", got)
	}
}
