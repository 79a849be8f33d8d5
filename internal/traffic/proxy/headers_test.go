package proxy

import (
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/route"
)

func (w *world) route() *core.Route { return w.snap.Listeners[0].Routes[0] }

// rules compiles header rules from alternating names and values.
func (w *world) rules(pairs ...string) (all []core.HeaderRule) {
	for i := 0; i < len(pairs); i += 2 {
		rule, err := route.ParseHeaderRule(pairs[i])
		value, valueErr := route.ParseValue(pairs[i+1], route.Scope{})
		if err != nil || valueErr != nil {
			w.t.Fatalf("parsing the rule %q: %q: name error %v, value error %v", pairs[i], pairs[i+1], err, valueErr)
		}
		if pairs[i+1] != "" {
			rule.Values = []core.Template{value}
		}
		all = append(all, rule)
	}
	return all
}

// reply returns the local reply to a request.
func (w *world) reply(text string) string {
	w.t.Helper()
	parse(w.t, h1.Request, text, &w.req)
	r, ok := w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon)
	if ok {
		w.t.Fatalf("Accept(%q) forwarded the request, want a local reply", text)
	}
	return string(w.x.AppendReply(nil, r, noon))
}

// wantLines checks that got contains each string of want, and none of those that start with "!".
func wantLines(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, line := range want {
		if absent, ok := strings.CutPrefix(line, "!"); strings.Contains(got, absent) == ok {
			t.Errorf("message contains %q = %t, want %t:\n%s", absent, ok, !ok, got)
		}
	}
}

func TestRouteHeadersApplyAfterThoseOfTheListener(t *testing.T) {
	w := newWorld(t)
	w.set().Headers = core.HeaderRules{Request: w.rules("A", "listener", "B", "listener", "X-Forwarded-Proto", "https"), Response: w.rules("Server", "", "C", "listener")}
	w.route().Headers = core.HeaderRules{Request: w.rules("A", "route", "+B", "route"), Response: w.rules("C", "")}
	wantLines(t, w.request(lines("GET / HTTP/1.1", "Host: h", "Connection: A")),
		"A: route\r\n", "!A: listener", "B: listener\r\n", "B: route\r\n", "X-Forwarded-Proto: https\r\n", "!X-Forwarded-Proto: http\r\n")
	_, got := w.respond(lines("HTTP/1.1 200 OK", "Server: x", "C: node", "Content-Length: 0"))
	wantLines(t, got, "!Server", "!C: ", "Content-Length: 0\r\n")
	wantLines(t, string(w.x.AppendReply(nil, w.x.RejectLate(w.snap, &w.peer, noon), noon)), "C: listener\r\n")
}

func TestRulesReplaceTheProxysOwnFields(t *testing.T) {
	w := newWorld(t)
	w.set().Forwarded, w.set().DebugHeader, w.set().Trace, w.set().TraceSample = core.ForwardBoth, true, true, 1
	exchange := func() string {
		text := lines("GET / HTTP/1.0")
		parse(t, h1.Request, text, &w.req)
		w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon)
		w.x.BeginTrace(w.x.Env.Random)
		w.x.Choose(1, noon)
		request := string(w.x.AppendRequest(nil))
		_, response := w.respond(lines("HTTP/1.1 204 No Content"))
		return request + response
	}
	for _, m := range regexp.MustCompile(`\n([\w-]+): `).FindAllStringSubmatch(exchange(), -1) {
		if name := m[1]; name != "Connection" {
			w.set().Headers = core.HeaderRules{Request: w.rules(name, "new"), Response: w.rules(name, "new")}
			if got := exchange(); strings.Count(got, "\n"+name+": ") != 2 {
				t.Errorf("with rules for %s, want that field once in the request and once in the response:\n%s", name, got)
			}
		}
	}
}

func TestRequestIDIsKeptOnlyFromTrustedProxies(t *testing.T) {
	for _, c := range []struct{ trust, given, want string }{
		{"192.0.2.0/24", "abc-1", "abc-1"}, {"10.0.0.0/8", "abc-1", "[0-9a-f]{32}"},
		{"192.0.2.0/24", "a b", "[0-9a-f]{32}"}, {"192.0.2.0/24", strings.Repeat("x", maxGivenID+1), "[0-9a-f]{32}"},
	} {
		w := newWorld(t)
		w.set().Trust, w.set().RequestIDs = []netip.Prefix{netip.MustParsePrefix(c.trust)}, true
		w.set().Headers.Request = w.rules("X-Request-ID", "{request_id}")
		got := w.request(lines("GET / HTTP/1.1", "Host: h", "X-Request-Id: "+c.given))
		id := string(w.x.Record.RequestID.AppendTo(nil))
		if !regexp.MustCompile("^" + c.want + "$").MatchString(id) {
			t.Errorf("trusting %s, given the ID %q: request ID = %q, want a match for %s", c.trust, c.given, id, c.want)
		}
		wantLines(t, got, "X-Request-ID: "+id+"\r\n", "!X-Request-Id")
	}
}

func TestErrorPageIsEscapedAndOnlyForBrowsers(t *testing.T) {
	w := newWorld(t)
	w.set().Trust, w.set().RequestIDs = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}, true
	w.set().ErrorPage = "p{color:red} {{status}} {code} {request_id} {host} {"
	w.route().Allow = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	const page = "p{color:red} {403} address_forbidden &#60;b&#62;&#34; h {"
	wantLines(t, w.reply(lines("GET / HTTP/1.1", "Host: h", "Accept: text/html", `X-Request-ID: <b>"`)), "text/html", "Content-Length: 57\r\n\r\n"+page)
	wantLines(t, w.reply(lines("GET / HTTP/1.1", "Host: h", "Accept: */*")), "403 Forbidden", `{"error":{"code":"address_forbidden"`)
}

func TestConfiguredRepliesHaveCorrectFraming(t *testing.T) {
	w := newWorld(t)
	w.snap.Pools = nil
	w.route().Reply = &core.Reply{Status: 503, Type: "text/plain", Body: "later"}
	w.route().Headers.Response = w.rules("Content-Type", "text/x")
	wantLines(t, w.reply(lines("GET / HTTP/1.1", "Host: h")), "!text/plain", "!Retry-After", "Content-Type: text/x\r\nContent-Length: 5\r\n\r\nlater")
	wantLines(t, w.reply(lines("HEAD / HTTP/1.1", "Host: h")), "Content-Length: 5\r\n", "!later")
	w.route().Reply = &core.Reply{Status: 204}
	wantLines(t, w.reply(lines("GET / HTTP/1.1", "Host: h")), "204 No Content", "!Content-Length")
	if w.x.Record.Reason != "" {
		t.Errorf("Record.Reason = %q for a configured reply, want it empty", w.x.Record.Reason)
	}
}

func TestCookieIsMadeOnceAndMakesTheResponsePrivate(t *testing.T) {
	w := newWorld(t)
	w.peer.TLS = true
	w.snap.Listeners[0].FieldNames = []string{"cookie"}
	w.route().Keys, w.route().OnMissing = []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromCookie, Name: "lb"}}}}, core.MissingSetCookie
	w.route().Headers.Response = w.rules("+Cache-Control", "public, s-maxage=9")
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	key := string(w.x.Key.Bytes)
	w.x.End(core.StageConnect, core.FaultRefused, nil, noon)
	w.x.tried = pick.Request{} // there is only one node
	w.x.Choose(2, noon)
	answer := lines("HTTP/1.1 200 OK", `Cache-Control: Public, max-age=60, private="a, b"`, "CDN-Cache-Control: max-age=60", "Set-Cookie: app=1", "Content-Length: 0")
	_, got := w.respond(answer)
	wantLines(t, got, "\r\nCache-Control: private, max-age=60\r\n", "!ublic", "!CDN", "Set-Cookie: app=1\r\n",
		"Set-Cookie: lb="+key+"; Path=/; HttpOnly; SameSite=None; Secure\r\n")

	w.request(lines("GET / HTTP/1.1", "Host: h", "Cookie: lb="+key))
	if _, got = w.respond(answer); string(w.x.Key.Bytes) != key || len(key) != 32 {
		t.Errorf("key of the second request = %q, want the cookie's value %q, of 32 characters", w.x.Key.Bytes, key)
	}
	wantLines(t, got, "!lb=", "Public")
}

func TestTunnelKeepsTheFieldsForTheLog(t *testing.T) {
	w := newWorld(t)
	w.set().Logged, w.set().RequestIDs = true, true
	w.request(lines("GET /ws HTTP/1.1", "Host: h", "Connection: upgrade", "Upgrade: websocket", "User-Agent: app/1"))
	id := string(w.x.Record.RequestID.AppendTo(nil))
	w.respond(lines("HTTP/1.1 101 Switching", "Connection: upgrade", "Upgrade: websocket"))
	var tunnel Tunnel
	var r core.Record
	w.x.StartTunnel(&tunnel)
	if tunnel.Finish(&r, 0, 0, noon); r.Target != "/ws" || r.UserAgent != "app/1" || r.Referer != "" || r.RequestID.Given != id {
		t.Errorf("tunnel record = %+v, want target /ws, user agent app/1, no referer and request ID %s", r, id)
	}
}

// changingWorld returns a world with a path rewrite, three header rules and request IDs.
func changingWorld(t testing.TB) *world {
	w := newWorld(t)
	var err error
	w.route().Rewrite, err = route.ParseRewrite("/v2/*", &w.route().Match)
	if err != nil {
		t.Fatal(err)
	}
	w.set().RequestIDs = true
	w.set().Headers = core.HeaderRules{Request: w.rules("X-Real-IP", "{client_ip}", "X-Request-ID", "{request_id}"),
		Response: w.rules("Strict-Transport-Security", "max-age=31536000")}
	parse(t, h1.Request, aRequest, &w.req)
	parse(t, h1.Response, aResponse, &w.res)
	return w
}

func TestChangingARequestAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	w := changingWorld(t)
	buf := make([]byte, 0, 8192)
	w.set().Logged, w.set().Restricted = true, true
	w.route().Keys, w.route().OnMissing = []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromCookie, Name: "lb"}}}}, core.MissingSetCookie
	closed := &core.Route{Reply: &core.Reply{Status: 403}}
	route.AddPattern(&closed.Match, "/(admin|metrics)/*")
	w.snap.Listeners[0].Routes = []*core.Route{closed, w.route()}
	if n := testing.AllocsPerRun(200, func() { w.keepAlive(aRequest, aResponse, buf) }); n != 0 {
		t.Errorf("exchange with a rewrite and header rules: %v allocations, want 0", n)
	}
}

// Compare with BenchmarkKeepAliveExchange.
// The budget is 0.25 µs more. A 2 GHz Xeon misses it, with 0.33 to 0.37 µs.
func BenchmarkChangedExchange(b *testing.B) {
	w := changingWorld(b)
	buf := make([]byte, 0, 4096)
	b.ReportAllocs()
	for b.Loop() {
		w.keepAlive(aRequest, aResponse, buf)
	}
}
