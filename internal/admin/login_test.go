package admin

import (
	"context"
	"encoding/json"
	"iter"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/machine/atomicfile"
)

// withLink gives s an unused link with that secret.
func withLink(s *Server, secret string) *Server {
	expires := time.Now().Add(time.Hour)
	s.links.add(secret, link{expires, s.options.Token().sign(session{expires: expires})}, time.Now())
	return s
}

// provokeLogin provokes the responses that are specific to the login routes. It returns nil for all others.
func provokeLogin(method, target, body, status string) *httptest.ResponseRecorder {
	switch target + " " + status {
	case "/api/v1/session 200":
		return call(withLink(New(options()), "unused"), method, target, body)
	case "/api/v1/session 401":
		return callBy(New(options()), connInfo{token: true}, method, target, body)
	case "/api/v1/links 409":
		return call(New(Options{Token: options().Token}), method, target, body)
	case "/api/v1/links 503":
		s := New(options())
		for i := range maxLinks {
			withLink(s, strconv.Itoa(i))
		}
		return call(s, method, target, body)
	}
	return nil
}

// withToken sends a request with a bearer token, as if over TCP.
func withToken(s *Server, token, method, target, body string) *httptest.ResponseRecorder {
	return callBy(s, connInfo{token: true}, method, target, body, "Authorization", "Bearer "+token)
}

func decodeOK[T any](t *testing.T, w *httptest.ResponseRecorder) (v T) {
	t.Helper()
	if err := json.Unmarshal(w.Body.Bytes(), &v); err != nil || w.Code != http.StatusOK {
		t.Fatalf("response %d %s (decoding error %v), want 200 with a %T", w.Code, w.Body, err, v)
	}
	return v
}

func wantCode(t *testing.T, w *httptest.ResponseRecorder, code string) {
	t.Helper()
	if problem(t, w.Code, w.Header(), w.Body.String()).Code != code {
		t.Errorf("response %d %s, want the code %s", w.Code, w.Body, code)
	}
}

func newLink(t *testing.T, s *Server, body string) api.Link {
	t.Helper()
	return decodeOK[api.Link](t, call(s, "POST", "/api/v1/links", body))
}

func useLink(s *Server, l api.Link) *httptest.ResponseRecorder {
	_, text, _ := strings.Cut(l.URL, "#")
	return callBy(s, connInfo{token: true}, "POST", "/api/v1/session", `{"secret":"`+text+`"}`)
}

func logIn(t *testing.T, s *Server, body string) api.Login {
	t.Helper()
	return decodeOK[api.Login](t, useLink(s, newLink(t, s, body)))
}

func TestALinkWorksOnce(t *testing.T) {
	f := new(fake)
	s := New(f.options())
	l := newLink(t, s, "{}")
	var logins atomic.Int32
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			if w := useLink(s, l); w.Code == http.StatusOK {
				logins.Add(1)
			} else {
				wantCode(t, w, api.CodeLinkInvalid)
			}
		})
	}
	if all.Wait(); logins.Load() != 1 {
		t.Errorf("8 concurrent uses of one link gave %d logins, want 1", logins.Load())
	}
	_, text, _ := strings.Cut(l.URL, "#")
	if log := f.log.String(); strings.Contains(log, text) || strings.Contains(log, sessionPrefix) || !strings.Contains(log, `login" client=192.0.2.1`) {
		t.Errorf("want the login in the log, without the link's secret or the session token; got:\n%s", log)
	}
}

func TestLinksAreLimitedAndExpireAfterAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(options())
		var made []api.Link
		for range maxLinks {
			made = append(made, newLink(t, s, "{}"))
		}
		wantCode(t, call(s, "POST", "/api/v1/links", "{}"), api.CodeTooManyLinks)
		time.Sleep(59 * time.Second)
		decodeOK[api.Login](t, useLink(s, made[0]))
		time.Sleep(time.Second)
		wantCode(t, useLink(s, made[1]), api.CodeLinkInvalid)
		for range maxLinks {
			newLink(t, s, "{}")
		}
	})
}

func TestLinkCreationErrors(t *testing.T) {
	s := New(options())
	wantCode(t, withToken(s, secret, "POST", "/api/v1/links", "{}"), api.CodeSocketOnly)
	for _, lifetime := range []string{"0s", "-1h", "2161h", "long"} {
		wantCode(t, call(s, "POST", "/api/v1/links", `{"lifetime":"`+lifetime+`"}`), api.CodeInvalid)
	}
}

func TestLinkURLPointsToTheAdminListener(t *testing.T) {
	s := new(Server)
	names := []string{"lb.example"}
	s.port.Store(4711)
	for want, settings := range map[string]core.Admin{
		"http://127.0.0.1:7070/ui 127.0.0.1:7070":   {Address: "127.0.0.1:7070", Names: names},
		"http://[::1]:4711/ui [::1]:4711":           {Address: "[::1]:0"},
		"https://127.0.0.1:7070/ui 127.0.0.1:7070":  {Address: ":7070", TLS: &core.TLS{}},
		"https://lb.example:7070/ui 127.0.0.1:7070": {Address: "0.0.0.0:7070", TLS: &core.TLS{}, Names: names},
	} {
		if target, address := s.pageURL(settings); target.String()+" "+address != want || !isOurHost(target.Host, settings) {
			t.Errorf("pageURL = %s %s, want %s, with a host that the server accepts", &target, address, want)
		}
	}
}

func TestSessionIsValidAcrossProcessesUntilExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		login := logIn(t, New(options()), `{"lifetime":"1h","read_only":true}`)
		next := New(options())
		time.Sleep(time.Hour - time.Second)
		if got := decodeOK[api.Session](t, withToken(next, login.Token, "GET", "/api/v1/session", "")); !got.ReadOnly || time.Until(*got.Expires) != time.Second {
			t.Errorf("session on another server = %+v, want it read-only and expiring in 1s", got)
		}
		time.Sleep(time.Second)
		wantCode(t, withToken(next, login.Token, "GET", "/api/v1/session", ""), api.CodeUnauthorized)
		if got := decodeOK[api.Session](t, withToken(next, secret, "GET", "/api/v1/session", "")); got != (api.Session{}) {
			t.Errorf("session of the admin token = %+v, want the zero value", got)
		}
	})
}

func TestLogoutEndsOnlyItsOwnLoginAlsoInTheNextProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := options()
		o.Logouts = &atomicfile.State{Dir: t.TempDir(), Name: "logouts"}
		s := New(o)
		ended := logIn(t, s, `{"lifetime":"1h","read_only":true}`)
		other := logIn(t, s, `{"lifetime":"3h"}`)
		for _, token := range []string{ended.Token, secret} {
			decodeOK[api.Session](t, withToken(s, token, "DELETE", "/api/v1/session", ""))
		}
		for _, server := range []*Server{s, New(o)} {
			wantCode(t, withToken(server, ended.Token, "GET", "/api/v1/session", ""), api.CodeUnauthorized)
			decodeOK[api.Session](t, withToken(server, other.Token, "GET", "/api/v1/session", ""))
			decodeOK[api.Session](t, withToken(server, secret, "GET", "/api/v1/session", ""))
		}
		time.Sleep(2 * time.Hour)
		decodeOK[api.Session](t, withToken(s, other.Token, "DELETE", "/api/v1/session", ""))
		if n := len(s.logouts.expires); n != 1 {
			t.Errorf("%d logouts are kept after the first has expired, want 1", n)
		}
	})
}

func TestAdminTokenChangeRevokesSessionsAndLinks(t *testing.T) {
	s := New(options())
	login := logIn(t, s, "{}")
	l := newLink(t, s, "{}")
	s.options.Token = func() Token { return Token{known: true} }
	wantCode(t, withToken(s, login.Token, "GET", "/api/v1/session", ""), api.CodeUnauthorized)
	wantCode(t, useLink(s, l), api.CodeLinkInvalid)
	var none Token
	if none.verify(none.sign(session{expires: *login.Expires}), time.Now()) != nil {
		t.Error("the zero Token verifies a session that it signed, want no sessions without an admin token")
	}
}

func TestSessionAllowsOnlyWebPageRoutes(t *testing.T) {
	s := New(options())
	d := readDocument(t)
	for body, want := range map[string]string{
		`{}`:                 "drain node-groups pin session undrain unpin view view-stream where",
		`{"read_only":true}`: "node-groups session view view-stream where",
	} {
		token := logIn(t, s, body).Token
		var opened []string
		for op, x := range good {
			if op == "DELETE /api/v1/session" { // it would end the login
				continue
			}
			method, _, _ := strings.Cut(strings.Replace(op, "GET", "HEAD", 1), " ") // streams end at once
			if withToken(s, "", method, x.target, x.body).Code == http.StatusUnauthorized && withToken(s, token, method, x.target, x.body).Code == http.StatusOK {
				described, _ := d.below(op)
				opened = append(opened, described["operationId"].(string))
			}
		}
		if slices.Sort(opened); strings.Join(opened, " ") != want {
			t.Errorf("a login with %s may call %v, want %s", body, opened, want)
		}
		wantCode(t, withToken(s, token, "GET", "/readyz?verbose", ""), api.CodeAdminOnly)
		wantCode(t, withToken(s, token, "POST", "/api/v1/reload?dry_run=true", ""), api.CodeAdminOnly)
	}
}

func FuzzAReadOnlySessionChangesNothing(f *testing.F) {
	for _, query := range []string{"key=k", "key=k&dry_run=true", "key=k&dry_run=false", "dry_run=false&key=k&dry_run=true", "key=dry_run=true",
		"key=k&dry%5Frun=0&dry_run=true", "key=k;dry_run=true", "&&dry_run=true&key=k", "key&dry_run=true"} {
		f.Add(query)
	}
	balancer := new(fake)
	s := New(balancer.options())
	token := s.options.Token().sign(session{expires: time.Now().Add(api.MaxLifetime), readOnly: true})
	f.Fuzz(func(t *testing.T, query string) {
		r := httptest.NewRequest("DELETE", "http://localhost/api/v1/pools/fn/pins", nil)
		r.URL.RawQuery = query
		r.Header.Set("Authorization", "Bearer "+token)
		if s.handle(httptest.NewRecorder(), r, connInfo{token: true}); len(balancer.changes) > 0 {
			t.Fatalf("a read-only session with the query %q made the changes %v, want none", query, balancer.changes)
		}
	})
}

func FuzzSessionToken(f *testing.F) {
	token := options().Token()
	signed := token.sign(session{expires: time.UnixMilli(2000), readOnly: true})
	for _, edit := range [][2]string{{}, {".ro.", ".rw."}, {"2000", "3000"}, {"2000", "+2000"}, {sessionPrefix, ""}, {signed, "web1.2000.ro."}} {
		f.Add(strings.Replace(signed, edit[0], edit[1], 1))
	}
	f.Fuzz(func(t *testing.T, text string) {
		if s := token.verify(text, time.UnixMilli(1000)); (s != nil) != (text == signed) {
			t.Fatalf("verify(%q) = %+v, want a session: %t", text, s, text == signed)
		}
	})
}

func TestAStreamEndsWithItsSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := options()
		o.FollowView = func(context.Context, api.Screen) (iter.Seq2[string, []byte], error) {
			return func(yield func(string, []byte) bool) {
				for i := 0; i < 100 && yield("view", []byte("{}")); i++ {
					time.Sleep(time.Second)
				}
			}, nil
		}
		s := New(o)
		login := logIn(t, s, `{"lifetime":"5s"}`)
		body := withToken(s, login.Token, "GET", "/api/v1/view/stream", "").Body.String()
		if n, late := strings.Count(body, "data:"), time.Since(*login.Expires); n != 5 || late != 0 {
			t.Errorf("the stream had %d events and ended %v after the session expired, want 5 and 0s", n, late)
		}
	})
}
