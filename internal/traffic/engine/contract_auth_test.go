package engine_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/route"
)

// withAuth gives all routes forward auth. The services form the snapshot's second pool.
func withAuth(t testing.TB, s *Setup, timeout time.Duration, services ...string) {
	auth := &core.Auth{Pool: 1, PoolID: "login", Path: "/check?v=1", Copy: []string{"X-Org", "X-Groups", "Authorization"}, Timeout: timeout}
	if s.Routes == nil {
		s.Routes = []*core.Route{RouteBy(t, "header:X-Org")}
	}
	for _, rt := range s.Routes {
		rt.Auth = auth
		rt.OnMissing = core.MissingBalance
	}
	s.Edit = func(snapshot *core.Snapshot) {
		login := Snapshot(s, services...).Pools[0]
		login.ID = "login"
		snapshot.Pools = append(snapshot.Pools, login)
	}
}

func (engine subject) startWithAuth(t *testing.T, change func(*Setup), service, node string) *proxy {
	p := engine.start(t, func(s *Setup) {
		if change != nil {
			change(s)
		}
		withAuth(t, s, time.Minute, service)
	}, node)
	t.Cleanup(func() { p.awaitAuthSubrequests(0) })
	return p
}

func (p *proxy) awaitAuthSubrequests(n int64) {
	p.T.Helper()
	waittest.For(p.T, fmt.Sprint(n, " auth subrequests are in flight"), func() bool { return p.First.Pools[1].Live.InFlight.Load() == n })
}

// loginService admits requests with the cookie session=ok as acme, and redirects others.
func loginService(t testing.TB) string {
	return Node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != "GET" || r.ContentLength > 0 || r.TransferEncoding != nil || r.Header.Get("Upgrade")+r.Header.Get("Expect") != "" {
			t.Errorf("the auth service got %s with length %d and headers %v, want a GET without a body, Upgrade or Expect", r.Method, r.ContentLength, r.Header)
		}
		if !strings.Contains(r.Header.Get("Cookie"), "session=ok") {
			w.Header().Set("Set-Cookie", "state=1")
			w.Header().Set("Location", "/login")
			w.WriteHeader(http.StatusFound)
			io.WriteString(w, "log in first")
			return
		}
		w.Header().Set("X-Org", "acme")
		w.Header().Set("Set-Cookie", "session=ok2")
		io.WriteString(w, "200 OK")
	})
}

func unreachedNode(t testing.TB) string {
	return Node(t, func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the node got %s %s, want no request", r.Method, r.URL)
	})
}

func (engine subject) TestAuthServiceSuppliesTheKeyAndTheClientCannot(t *testing.T) {
	asked := make(chan *http.Request, 1)
	served := make(chan *http.Request, 1)
	service := Node(t, func(w http.ResponseWriter, r *http.Request) {
		asked <- r
		if r.Header.Get("Cookie") != "" {
			w.Header()["X-Groups"] = []string{"a", "b"}
			w.Header().Set("X-Org", "acme")
			w.Header().Set("X-Other", "not copied")
		}
	})
	p := engine.startWithAuth(t, nil, service, Node(t, func(_ http.ResponseWriter, r *http.Request) { served <- r }))
	forged := []string{"X-Org: forged", "x-org: forged", "X_Org: forged", "X.Org: forged", "X-Groups: forged", "X-Forwarded-Uri: /forged",
		"X_Forwarded_Method: forged", "X-Forwarded-Host: forged", "X-Forwarded-For: forged", "X-Original-URL: forged", "If-None-Match: *"}
	c, br := p.Send("")
	for i, want := range []struct{ cookie, key, fields string }{{"Cookie: a=b", "acme", "[acme] [a b] [] []"}, {"Accept: */*", "", "[] [] [] []"}} {
		io.WriteString(c, CRLF(append([]string{"DELETE /a%2Fb?c=d HTTP/1.1", "Host: h", "Authorization: Bearer t", "Connection: X-Org", want.cookie}, forged...)...))
		if res, body := ReadAnswer(t, br, "DELETE"); res.StatusCode != 200 {
			t.Fatalf("DELETE: got %s %q, want 200", res.Status, body)
		}
		q := <-asked
		r := <-served
		h := q.Header
		got := fmt.Sprint(q.RequestURI, h["X-Forwarded-Method"], h["X-Forwarded-Uri"], h["X-Forwarded-For"], h["Authorization"], h["If-None-Match"])
		if got != "/check?v=1[DELETE] [/a%2Fb?c=d] [127.0.0.1] [Bearer t] []" || h.Get("X-Forwarded-Host") != r.Host || q.Host != service || strings.Contains(fmt.Sprint(h), "forged") {
			t.Errorf("the auth service got %s with headers %v, want /check?v=1 with the real X-Forwarded-* values and Authorization, and no forged or conditional headers", q.RequestURI, h)
		}
		h = r.Header
		if got := fmt.Sprint(h["X-Org"], h["X-Groups"], h["X-Other"], h["Authorization"]); got != want.fields || strings.Contains(fmt.Sprint(h), "forged") {
			t.Errorf("the node got the headers %v, want X-Org, X-Groups, X-Other and Authorization to be %s, and none forged", h, want.fields)
		}
		if rec := p.Wait(i + 1); string(rec.Key) != want.key || rec.Pool != "pool" || rec.Tries != 1 || rec.Status != 200 {
			t.Errorf("record = %+v, want key %q, the route's pool, 1 try and status 200", rec, want.key)
		}
	}
}

func (engine subject) TestAuthDenialReachesTheClient(t *testing.T) {
	p := engine.startWithAuth(t, func(s *Setup) {
		s.Listener.Headers.Response = []core.HeaderRule{fixedHeader("Cache-Control", "max-age=600"), fixedHeader("X-Frame-Options", "DENY")}
	}, loginService(t), unreachedNode(t))
	c, br := p.Send("")
	for i, method := range []string{"GET", "HEAD", "GET"} {
		io.WriteString(c, CRLF(method+" / HTTP/1.1", "Host: h"))
		res, body := ReadAnswer(t, br, method)
		h := res.Header
		got := fmt.Sprint(res.StatusCode, h["Location"], h["Set-Cookie"], h["Cache-Control"], h["X-Frame-Options"])
		if got != "302 [/login] [state=1] [] [DENY]" || (body == "log in first") != (method == "GET") {
			t.Errorf("denied %s: got %s with body %q, want the service's 302 to /login with its cookie, DENY, no Cache-Control, and a body only for GET", method, got, body)
		}
		if r := p.Wait(i + 1); r.Status != 302 || r.Reason != "auth_denied" || r.Node != "" || r.Route.Auth == nil {
			t.Errorf("record = %+v, want status 302, auth_denied, no node and a route with auth", r)
		}
	}
}

func fixedHeader(name, value string) core.HeaderRule {
	return core.HeaderRule{Name: name, Values: []core.Template{{Text: value, Ops: []core.KeyOp{{From: core.FromLiteral, Name: value}}}}}
}

func (engine subject) TestBodyOfADeniedRequestIsNeverTakenForARequest(t *testing.T) {
	p := engine.startWithAuth(t, nil, loginService(t), unreachedNode(t))
	inner := CRLF("GET /inner HTTP/1.1", "Host: h", "Cookie: session=ok")
	c, br := p.Send(postOf(inner))
	if res, _ := ReadAnswer(t, br, "POST"); res.StatusCode != 302 || res.Close {
		t.Fatalf("denied POST with a complete body: got %s, close %t; want 302 and keep-alive", res.Status, res.Close)
	}
	io.WriteString(c, CRLF("POST / HTTP/1.1", "Host: h", "Expect: 100-continue", fmt.Sprint("Content-Length: ", len(inner))))
	if res, _ := ReadAnswer(t, br, "POST"); res.StatusCode != 302 || !res.Close {
		t.Fatalf("denied POST with Expect: got %s, close %t; want 302 and close", res.Status, res.Close)
	}
	io.WriteString(c, inner)
	Ended(t, br)
}

func (engine subject) TestAuthenticatedUploadsReachOnlyTheNode(t *testing.T) {
	p := engine.startWithAuth(t, nil, loginService(t), mirrorsBodies(t))
	c, br := p.Send("")
	for _, encode := range []func(string) string{postOf, chunkedPostOf} {
		for _, size := range []int{1, 500_000} {
			body := strings.Repeat("x", size)
			go io.WriteString(c, withSession(encode(body)))
			if res, got := ReadAnswer(t, br, "POST"); got != body || res.Header.Get("Set-Cookie") != "session=ok2" || res.Header.Get("Cache-Control") != "private" {
				t.Fatalf("POST of %d bytes: got %s with %d bytes and headers %v, want the echoed body, cookie session=ok2 and Cache-Control: private", size, res.Status, len(got), res.Header)
			}
		}
	}
}

func withSession(request string) string {
	return strings.Replace(request, "\r\n", "\r\nCookie: session=ok\r\n", 1)
}

func (engine subject) TestAuthenticatedRequestGetsContinueAndLosesItsTrailers(t *testing.T) {
	p := engine.startWithAuth(t, nil, loginService(t), Node(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprint(w, string(body), r.Trailer)
	}))
	c, br := p.Send(withSession(CRLF("POST / HTTP/1.1", "Host: h", "Expect: 100-continue", "Transfer-Encoding: chunked", "Trailer: X-Org")))
	if res, _ := ReadAnswer(t, br, "POST"); res.StatusCode != 100 {
		t.Fatalf("POST with Expect: got %s, want 100", res.Status)
	}
	io.WriteString(c, "2\r\nhi\r\n0\r\nX-Org: forged\r\n\r\n")
	if _, body := ReadAnswer(t, br, "POST"); body != "himap[]" {
		t.Errorf("the node got body and trailers %q, want \"himap[]\"", body)
	}
}

func (engine subject) TestSharedAuthPrecedesTheBodyThatSelectsTheRoute(t *testing.T) {
	p := engine.startWithAuth(t, func(s *Setup) {
		s.Listener.Restricted = true
		s.Routes = []*core.Route{forModel("big", RouteBy(t, "json:user")), forModel("small", RouteBy(t, "header:X-Org"))}
	}, loginService(t), mirrorsBodies(t))
	_, br := p.Send("POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 100\r\n\r\n")
	if res, _ := ReadAnswer(t, br, "POST"); res.StatusCode != 302 {
		t.Errorf("the head of a POST without a session got %s, want 302", res.Status)
	}
	n := 1
	p.Wait(n)
	c, br := p.Send("")
	for _, size := range []int{0, 300_000} {
		for model, key := range map[string]string{"big": "ann", "small": "acme"} {
			body := lateModel(model, size)
			go io.WriteString(c, withSession(postOf(body)))
			res, got := ReadAnswer(t, br, "POST")
			n++
			if r := p.Wait(n); got != body || string(r.Key) != key || len(res.Header.Values("Set-Cookie")) != 1 {
				t.Fatalf("model %s after %d bytes: got %s with key %q and headers %v; want the body, key %q and one cookie", model, size, res.Status, r.Key, res.Header, key)
			}
		}
	}
}

func (engine subject) TestAuthAppliesToRoutesThatTheBodySelects(t *testing.T) {
	p := engine.startWithAuth(t, func(s *Setup) {
		s.Routes = []*core.Route{forModel("big", RouteBy(t, "json:user")), forModel("small", RouteBy(t, "header:X-Org")), {Reply: &core.Reply{Status: 200, Body: "other"}}}
	}, loginService(t), mirrorsBodies(t))
	c, br := p.Send("")
	n := 0
	for _, size := range []int{0, 300_000} {
		for model, key := range map[string]string{"big": "ann", "small": "acme", "other": ""} {
			body := lateModel(model, size)
			go io.WriteString(c, postOf(body)+withSession(postOf(body)))
			denied, _ := ReadAnswer(t, br, "POST")
			res, got := ReadAnswer(t, br, "POST")
			n += 2
			if r := p.Wait(n); denied.StatusCode != 302 || (got != body && got != model) || string(r.Key) != key || res.Header.Get("Set-Cookie") != "session=ok2" {
				t.Fatalf("model %s after %d bytes: got %s, then %s with key %q and headers %v; want 302, then the route's body with key %q and cookie session=ok2", model, size, denied.Status, res.Status, r.Key, res.Header, key)
			}
		}
	}
}

func (engine subject) TestAuthenticatedWebSocketGetsTheCookie(t *testing.T) {
	for _, key := range []string{"header:X-Org", "json:org"} { // with the second, the engine sends the 101 itself
		p := engine.startWithAuth(t, func(s *Setup) { s.Routes = []*core.Route{RouteBy(t, key)} }, loginService(t), Node(t, mirrorsMessages()))
		ctx := Deadline(t, time.Minute)
		c, res, err := websocket.Dial(ctx, "ws://"+p.Addr, &websocket.DialOptions{HTTPHeader: http.Header{"Cookie": {"session=ok"}}})
		if err != nil {
			t.Fatal(err)
		}
		c.Write(ctx, websocket.MessageText, []byte(acmeMessage))
		if _, got, err := c.Read(ctx); string(got) != acmeMessage || res.Header.Get("Set-Cookie") != "session=ok2" {
			t.Errorf("%s: read %q, error %v, after the headers %v; want %q and cookie session=ok2", key, got, err, res.Header, acmeMessage)
		}
		c.CloseNow()
		if r := p.Wait(1); string(r.Key) != "acme" {
			t.Errorf("%s: recorded key = %q, want acme", key, r.Key)
		}
	}
}

func (engine subject) TestGRPCCallIsAuthenticatedOverHTTP1(t *testing.T) {
	service := Node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor != 1 || r.Header.Get("Authorization") == "" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	p := engine.startWithAuth(t, nil, service, h2node(t, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(w, r.Body)
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
	}))
	for token, want := range map[string]string{"": "401  ", "Bearer t": "200 message 0"} {
		req, _ := http.NewRequest("POST", "http://"+p.Addr+"/a.B/C", strings.NewReader("message"))
		req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}, "Authorization": {token}}
		res, err := h2client(t).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(res.Body)
		res.Body.Close()
		if got := fmt.Sprintf("%d %s %s", res.StatusCode, body, res.Trailer.Get("Grpc-Status")); got != want {
			t.Errorf("gRPC call with token %q: status, body and grpc-status = %q, want %q", token, got, want)
		}
	}
}

func (engine subject) TestFailingAuthServiceRefusesTheRequest(t *testing.T) {
	hangs := RawNode(t, func(c net.Conn, _ int) { io.Copy(io.Discard, c) })
	for _, c := range []struct {
		name, want string
		timeout    time.Duration
		services   []string
	}{
		{"empty pool", "503 auth_unavailable", time.Minute, nil},
		{"refused", "503 auth_unavailable", time.Minute, []string{refusing(t)}},
		{"not HTTP", "503 auth_unavailable", time.Minute, []string{replies(t, "200 OK\r\n\r\n", true)}},
		{"cut-off head", "503 auth_unavailable", time.Minute, []string{replies(t, "HTTP/1.1 200 OK\r\n", true)}},
		{"upgrade", "503 auth_unavailable", time.Minute, []string{replies(t, CRLF("HTTP/1.1 101 OK", "Connection: Upgrade", "Upgrade: websocket"), true)}},
		{"error", "500 auth_failed", time.Minute, []string{replies(t, CRLF("HTTP/1.1 500 Error", "Content-Length: 0"), true)}},
		{"slow", "504 auth_timeout", 50 * time.Millisecond, []string{hangs, hangs}},
	} {
		p := engine.start(t, func(s *Setup) { withAuth(t, s, c.timeout, c.services...) }, unreachedNode(t))
		_, br := p.Send(postOf("body"))
		res, _ := ReadAnswer(t, br, "POST")
		if r := p.Wait(1); fmt.Sprint(res.StatusCode, " ", r.Reason) != c.want || res.Close || r.Pool != "login" || !strings.HasPrefix(r.Cause, "auth pool login") {
			t.Errorf("%s: got %s, close %t, record %+v; want %s, keep-alive and a cause that names the auth pool", c.name, res.Status, res.Close, r, c.want)
		}
		p.awaitAuthSubrequests(0)
	}
}

func (engine subject) TestAuthSubrequestIsRetriedForAnyMethod(t *testing.T) {
	p := engine.startWithAuth(t, nil, RawNode(t, func(c net.Conn, _ int) { // closes each connection at its second request
		br := bufio.NewReader(c)
		http.ReadRequest(br)
		io.WriteString(c, CRLF("HTTP/1.1 204 No Content"))
		http.ReadRequest(br)
		c.Close()
	}), mirrorsBodies(t))
	c, br := p.Send("")
	for i := range 3 {
		io.WriteString(c, postOf("body"))
		if res, body := ReadAnswer(t, br, "POST"); body != "body" || p.Wait(i+1).Cause != "" {
			t.Fatalf("POST %d: got %s %q, record %+v; want the echoed body and no cause", i, res.Status, body, p.Wait(i+1))
		}
	}
}

func (engine subject) TestAuthServiceKeepsItsConnectionIfItsBodyComesLate(t *testing.T) {
	var conns atomic.Int64
	sentHead := make(chan bool)
	sendBody := make(chan bool)
	service := RawNode(t, func(c net.Conn, _ int) {
		conns.Add(1)
		for br := bufio.NewReader(c); ; {
			if _, err := http.ReadRequest(br); err != nil {
				return
			}
			io.WriteString(c, CRLF("HTTP/1.1 103 Early Hints")+CRLF("HTTP/1.1 200 OK", "Transfer-Encoding: chunked", "Set-Cookie: a=b"))
			sentHead <- true
			<-sendBody
			io.WriteString(c, "2\r\nOK\r\n0\r\n\r\n")
		}
	})
	p := engine.startWithAuth(t, nil, service, mirrorsBodies(t))
	c, br := p.Send("")
	for range 3 {
		io.WriteString(c, postOf("body"))
		<-sentHead
		p.Engine.Advance(0)
		sendBody <- true
		if res, body := ReadAnswer(t, br, "POST"); body != "body" || len(res.Header["Set-Cookie"]) != 1 {
			t.Fatalf("POST: got %s %q with headers %v, want the echoed body and one cookie", res.Status, body, res.Header)
		}
	}
	if n := conns.Load(); n != 1 {
		t.Errorf("the service got %d connections, want 1", n)
	}
}

func (engine subject) TestAuthServiceMaySendLargeTokensAndBodies(t *testing.T) {
	token := strings.Repeat("t", 20_000)
	service := Node(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Authorization", token)
		w.Header()["Set-Cookie"] = []string{"a=" + token, "b=" + token}
		w.Write(make([]byte, 1<<20))
	})
	p := engine.startWithAuth(t, nil, service, Node(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Header.Get("Authorization")) }))
	c, br := p.Send("")
	for range 3 {
		io.WriteString(c, CRLF("GET / HTTP/1.1", "Host: h", "Authorization: own"))
		if res, body := ReadAnswer(t, br, "GET"); body != token || len(res.Header["Set-Cookie"]) != 2 {
			t.Fatalf("GET: got %s with %d bytes and %d cookies, want the token's %d bytes and 2 cookies", res.Status, len(body), len(res.Header["Set-Cookie"]), len(token))
		}
	}
}

func (engine subject) TestAuthSubrequestEndsWithItsClientAndSurvivesAReload(t *testing.T) {
	release := make(chan bool)
	service := Node(t, func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-release:
		case <-r.Context().Done():
		}
	})
	p := engine.startWithAuth(t, nil, service, mirrorsBodies(t))
	leaving, _ := p.Send(postOf("left"))
	_, br := p.Send(postOf("stayed"))
	p.awaitAuthSubrequests(2)
	leaving.SetLinger(0)
	leaving.Close()
	if r := p.Wait(1); r.Reason != "client_gone" || r.Route.Auth == nil {
		t.Errorf("record = %+v, want client_gone on a route with auth", r)
	}
	p.awaitAuthSubrequests(1)

	reloaded := *p.First
	reloaded.Pools = reloaded.Pools[:1] // the service's pool is gone
	p.Snap.Store(&reloaded)
	close(release)
	if res, body := ReadAnswer(t, br, "POST"); body != "stayed" {
		t.Errorf("POST across the reload: got %s %q, want \"stayed\"", res.Status, body)
	}
}

func (engine subject) TestRequestForAllNodesIsAuthenticatedOnce(t *testing.T) {
	p := engine.startWithAuth(t, sendToAll, loginService(t), mirrorsBodies(t))
	_, br := p.Send(postOf("tag") + withSession(postOf("tag")))
	for _, want := range []string{"302:  nodes,  failed", "200: 1 nodes, 0 failed"} {
		if res, _ := ReadAnswer(t, br, "POST"); summary(res) != want {
			t.Errorf("POST to all nodes: got %q, want %q", summary(res), want)
		}
	}
}

func (engine subject) TestRouteWithoutAuthRemovesTheFieldsThatItsPoolTrusts(t *testing.T) {
	p := engine.start(t, func(s *Setup) {
		s.Routes = []*core.Route{RouteBy(t, "header:X-Org")}
		s.Routes[0].OnMissing = core.MissingBalance
		s.Routes[0].Reserved = []string{"X-Org", "Authorization"}
	}, Node(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header["X-Org"], r.Header["Authorization"])
	}))
	_, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h", "X-Org: forged", "Authorization: own"))
	if _, body := ReadAnswer(t, br, "GET"); body != "[] [own]" || p.Wait(1).Key != nil {
		t.Errorf("the node got X-Org and Authorization %s, with key %q; want [] [own] and no key", body, p.Wait(1).Key)
	}
}

func (engine subject) TestQueuedAuthSubrequestKeepsItsDeadline(t *testing.T) {
	p := engine.start(t, func(s *Setup) {
		s.Pool.MaxInFlight = 1
		s.Pool.QueueLen = 1
		s.Pool.QueueTimeout = time.Hour
		withAuth(t, s, 50*time.Millisecond, loginService(t))
	}, unreachedNode(t))
	p.First.Pools[1].Nodes[0].Live.InFlight.Add(1)
	_, br := p.Send(withSession(postOf("body")))
	if res, body := ReadAnswer(t, br, "POST"); res.StatusCode != 504 || p.Wait(1).Queued == 0 {
		t.Errorf("POST: got %s %q, record %+v; want 504 and some time in the queue", res.Status, body, p.Wait(1))
	}
}

func (engine subject) TestRequestPassesTheAuthOfEveryRouteThatCoversIt(t *testing.T) {
	service := Node(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Set-Cookie", r.URL.Path[1:]+"=1")
		if r.URL.Path == "/admin" && r.Header.Get("Cookie") == "" {
			w.WriteHeader(http.StatusForbidden)
		}
	})
	p := engine.start(t, func(s *Setup) {
		s.Listener.Restricted = true
		admin := &core.Route{}
		if err := route.AddPattern(&admin.Match, "/admin"); err != nil {
			t.Fatal(err)
		}
		s.Routes = []*core.Route{admin, {}}
		withAuth(t, s, time.Minute, service)
		admin.Auth = &core.Auth{Pool: 1, PoolID: "login", Path: "/admin", Timeout: time.Minute}
	}, mirrorsBodies(t))
	request := strings.Replace(postOf("body"), " / ", " /admin/ ", 1)
	_, br := p.Send(request + withSession(request))
	for _, want := range []string{"403 [check=1 admin=1] ", "200 [check=1 admin=1] body"} {
		if res, body := ReadAnswer(t, br, "POST"); fmt.Sprint(res.StatusCode, " ", res.Header["Set-Cookie"], " ", body) != want {
			t.Errorf("POST /admin/: got %s %q with headers %v, want status, cookies and body %q", res.Status, body, res.Header, want)
		}
	}
}
