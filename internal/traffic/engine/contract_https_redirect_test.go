package engine_test

import (
	"net/http"
	"strings"
	"testing"

	. "roost/internal/traffic/engine/enginetest"
)

func (engine subject) TestARedirectKeepsHostAndTarget(t *testing.T) {
	p := engine.start(t, func(s *Setup) { s.Listener.RedirectPort = 443 }, unreachedNode(t))
	long := "/" + strings.Repeat("a", 7000)
	for request, want := range map[string]string{
		CRLF("GET /a%0d%0a?b=c HTTP/1.1", "Host: a.test:80"):                     "https://a.test/a%0d%0a?b=c",
		CRLF("GET //b.test HTTP/1.1", "Host: [::1]", "X-Forwarded-Proto: https"): "https://[::1]//b.test",
		CRLF("GET http://b.test:81 HTTP/1.1", "Host: b.test:81"):                 "https://b.test/",
		CRLF("POST / HTTP/1.1", "Host: [::1]:80", "Content-Length: 2") + "hi":    "https://[::1]/",
		CRLF("OPTIONS * HTTP/1.1", "Host: a.test"):                               "https://a.test",
		CRLF("GET "+long+" HTTP/1.1", "Host: a.test"):                            "https://a.test" + long,
	} {
		_, br := p.Send(request)
		if res, _ := ReadAnswer(t, br, "GET"); res.StatusCode != 308 || res.Header.Get("Location") != want {
			t.Errorf("%.60q: got %s to %.60q, want 308 to %.60q", request, res.Status, res.Header.Get("Location"), want)
		}
	}
	_, br := p.Send(CRLF("GET / HTTP/1.0"))
	if res, _ := ReadAnswer(t, br, "GET"); res.StatusCode != 400 {
		t.Errorf("GET without a host: got %s, want 400", res.Status)
	}
	c := h2client(t)
	c.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	if res, _ := Get(t, c, "http://"+p.Addr+"/a?b"); res.StatusCode != 308 || res.Header.Get("Location") != "https://127.0.0.1/a?b" {
		t.Errorf("GET over HTTP/2: got %s to %q, want 308 to https://127.0.0.1/a?b", res.Status, res.Header.Get("Location"))
	}
}
