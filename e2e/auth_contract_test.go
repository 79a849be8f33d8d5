package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Authelia and authentik are not packaged. These tests run their recipes from docs/guide/authentication.md against stand-ins for the exchanges that
// their documentation and source describe.

// recipeSite is a balancer that runs one recipe.
type recipeSite struct {
	*balancer
	t      *testing.T
	client *http.Client
}

// serveRecipe runs the block of docs/guide/authentication.md that has a pool with the given name.
func serveRecipe(t *testing.T, pool string, h2c bool, service http.HandlerFunc) *recipeSite {
	blocks := strings.Split(readText(t, "../docs/guide/authentication.md"), "```")
	i := slices.IndexFunc(blocks, func(b string) bool { return strings.HasPrefix(b, "yaml\n") && strings.Contains(b, "\n  "+pool+": {") })
	if i < 0 {
		t.Fatalf("docs/guide/authentication.md has no recipe with the pool %s", pool)
	}
	text := regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllString(strings.TrimPrefix(blocks[i], "yaml\n"), newNode(t, service))
	text = exampleNode.ReplaceAllStringFunc(text, func(addr string) string { return newNode(t, inspect(addr)) })
	text = regexp.MustCompile(`(?m)^(tls|listeners):.*\n`).ReplaceAllString(text, "")
	text += "listeners: { web: { address: \"127.0.0.1:0\" } }\nadmin: { listen: ADMIN }\n"
	return &recipeSite{serveConfig(t, 1, text), t, newClient(t, h2c)}
}

// expect sends a request, with a body if it is a POST, and checks the status. header holds pairs of names and values.
func (s *recipeSite) expect(status int, method, address string, header ...string) (http.Header, string) {
	s.t.Helper()
	var body io.Reader
	if method == http.MethodPost {
		body = strings.NewReader("a form")
	}
	req, err := http.NewRequest(method, address, body)
	if err != nil {
		s.t.Fatal(err)
	}
	req.URL.Host = s.addr
	for i := 0; i < len(header); i += 2 {
		req.Header.Add(header[i], header[i+1])
	}
	resp, err := s.client.Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status {
		s.t.Fatalf("%s %s with %q: %s, %v; want %d\n%s", method, address, header, resp.Status, err, status, text)
	}
	return resp.Header, string(text)
}

// expectAtNode sends a request that must reach the application with the given headers. An empty value means no header.
func (s *recipeSite) expectAtNode(want map[string]string, method, address string, header ...string) {
	s.t.Helper()
	_, text := s.expect(http.StatusOK, method, address, header...)
	var got seen
	if err := json.Unmarshal([]byte(text), &got); err != nil || got.Method != method {
		s.t.Fatalf("%s %s: want the node's JSON description of a %[1]s request; got error %[3]v and body\n%[4]s", method, address, err, text)
	}
	for name, value := range want {
		if values := got.Header.Values(name); strings.Join(values, "\n") != value {
			s.t.Errorf("the node received %s: %q, want %q", name, values, value)
		}
	}
}

// originalURL checks a subrequest, and returns the client's URL from its headers.
func originalURL(t *testing.T, r *http.Request) string {
	for _, name := range []string{"X-Forwarded-Method", "X-Forwarded-Proto", "X-Forwarded-Host", "X-Forwarded-Uri", "X-Forwarded-For"} {
		if values := r.Header.Values(name); len(values) != 1 || strings.Contains(values[0], "forged") {
			t.Errorf("the auth service received %s: %q, want one value that is not forged", name, values)
		}
	}
	// Authelia takes the address of its portal from the query, so the client's query must not be there.
	if r.Method != http.MethodGet || r.ContentLength != 0 || r.URL.RawQuery != "" {
		t.Errorf("the auth service received %s %s with a body of %d bytes, want a GET without query or body", r.Method, r.RequestURI, r.ContentLength)
	}
	return r.Header.Get("X-Forwarded-Proto") + "://" + r.Header.Get("X-Forwarded-Host") + r.Header.Get("X-Forwarded-Uri")
}

// forgedForwarding returns headers with which a client could claim another URL, method or address.
func forgedForwarding(more ...string) []string {
	return append([]string{"X-Forwarded-Method", "forged", "X-Forwarded-Proto", "forged", "X-Forwarded-Host", "forged",
		"X-Forwarded-Uri", "/forged", "X-Forwarded-For", "forged"}, more...)
}

func autheliaStandIn(t *testing.T) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/authz/forward-auth" {
			io.WriteString(w, "portal")
			return
		}
		original := originalURL(t, r)
		method := r.Header.Get("X-Forwarded-Method")
		user, _, _ := r.BasicAuth()
		if c, err := r.Cookie("authelia_session"); err == nil {
			user = c.Value
		}
		status := http.StatusOK
		switch {
		case strings.HasSuffix(original, "/public"): // the policy "bypass" names no user
		case user == "guest":
			status = http.StatusForbidden
		case user != "":
			w.Header().Set("Remote-User", user)
			w.Header().Set("Remote-Groups", "admins,dev")
			w.Header().Set("Remote-Name", "Änn Müller")
			w.Header().Set("Remote-Email", "")
		default:
			w.Header().Set("Location", "https://auth.example.com/?"+url.Values{"rd": {original}, "rm": {method}}.Encode())
			w.Header().Set("Set-Cookie", "authelia_session=new; domain=example.com; path=/; HttpOnly")
			status = http.StatusFound
			if r.Header.Get("X-Requested-With") != "" || !strings.Contains(r.Header.Get("Accept"), "text/html") {
				status = http.StatusUnauthorized
			} else if method == http.MethodPost {
				status = http.StatusSeeOther
			}
		}
		w.WriteHeader(status)
		fmt.Fprint(w, status, " ", http.StatusText(status))
	}
}

func TestAutheliaRecipeFollowsItsDocumentedExchange(t *testing.T) {
	t.Parallel()
	for _, h2c := range []bool{false, true} {
		s := serveRecipe(t, "authelia", h2c, autheliaStandIn(t))
		const page = "http://app.example.com/a%2Fb?authelia_url=x&q=1%262"
		for _, c := range []struct {
			method string
			status int
		}{{"GET", http.StatusFound}, {"HEAD", http.StatusFound}, {"POST", http.StatusSeeOther}} {
			header, _ := s.expect(c.status, c.method, page, forgedForwarding("Accept", "text/html")...)
			want := "https://auth.example.com/?" + url.Values{"rd": {page}, "rm": {c.method}}.Encode()
			if header.Get("Location") != want || !strings.HasPrefix(header.Get("Set-Cookie"), "authelia_session=new;") {
				t.Errorf("%s without a session: %v, want a cookie and the location %s", c.method, header, want)
			}
		}
		s.expect(http.StatusUnauthorized, "GET", page, "Accept", "text/html", "X-Requested-With", "XMLHttpRequest")
		if _, text := s.expect(http.StatusForbidden, "GET", page, "Cookie", "authelia_session=guest"); text != "403 Forbidden" {
			t.Errorf("body of the 403 response = %q, want \"403 Forbidden\"", text)
		}
		if _, text := s.expect(http.StatusOK, "GET", "http://auth.example.com/"); text != "portal" {
			t.Errorf("GET auth.example.com: body %q, want \"portal\"", text)
		}
		ann := map[string]string{"Remote-User": "ann", "Remote-Groups": "admins,dev", "Remote-Name": "Änn Müller", "Remote-Email": ""}
		s.expectAtNode(ann, "POST", page, "Cookie", "authelia_session=ann", "Remote-Email", "forged", "Remote-User", "forged")
		s.expectAtNode(ann, "GET", page, "Authorization", "Basic YW5uOnNlY3JldA==")
		s.expectAtNode(map[string]string{"Remote-User": "", "Remote_User": ""}, "GET", "http://app.example.com/public",
			"Remote-User", "forged", "Remote_User", "forged")
	}
}

func authentikStandIn(t *testing.T) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		session, err := r.Cookie("authentik_proxy")
		switch {
		case r.URL.Path == "/outpost.goauthentik.io/ping":
			w.WriteHeader(http.StatusNoContent)
		case r.URL.Path == "/outpost.goauthentik.io/callback":
			w.Header().Set("Set-Cookie", "authentik_proxy=ann; Path=/")
			http.Redirect(w, r, r.FormValue("state"), http.StatusFound)
		case r.URL.Path != "/outpost.goauthentik.io/auth/caddy" || r.Header.Get("X-Forwarded-Host") != "app.example.com":
			http.NotFound(w, r) // the outpost selects the application by the host
		case err != nil:
			w.Header().Set("Set-Cookie", "authentik_proxy=pending; Path=/")
			http.Redirect(w, r, "https://authentik.example.com/application/o/authorize/?state="+url.QueryEscape(originalURL(t, r)), http.StatusFound)
		default:
			// These are the spellings in authentik's documentation.
			w.Header()["X-authentik-username"] = []string{session.Value}
			w.Header()["X-authentik-groups"] = []string{"foo|bar"}
			w.Header()["X-authentik-email"] = []string{"ann@example.com"}
			w.Header()["X-authentik-jwt"] = []string{strings.Repeat("j", 6000)}
		}
	}
}

func TestAuthentikRecipeFollowsItsDocumentedExchange(t *testing.T) {
	t.Parallel()
	for _, h2c := range []bool{false, true} {
		s := serveRecipe(t, "authentik", h2c, authentikStandIn(t))
		const page = "http://app.example.com/report?q=1%262"
		header, _ := s.expect(http.StatusFound, "GET", page, forgedForwarding()...)
		_, state, _ := strings.Cut(header.Get("Location"), "/application/o/authorize/?state=")
		if header.Get("Set-Cookie") != "authentik_proxy=pending; Path=/" {
			t.Errorf("GET without a session: header %v, want the cookie authentik_proxy=pending", header)
		}
		header, _ = s.expect(http.StatusFound, "GET", "http://app.example.com/outpost.goauthentik.io/callback?code=c&state="+state)
		if header.Get("Location") != page {
			t.Errorf("the callback redirects to %q, want %s", header.Get("Location"), page)
		}
		cookie, _, _ := strings.Cut(header.Get("Set-Cookie"), ";")
		s.expectAtNode(map[string]string{"X-Authentik-Username": "ann", "X-Authentik-Groups": "foo|bar", "X-Authentik-Email": "ann@example.com",
			"X-Authentik-Name": "", "X-Authentik-Jwt": ""}, "POST", page, "Cookie", cookie, "X-Authentik-Name", "forged")
	}
}
