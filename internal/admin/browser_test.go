package admin

import (
	"strings"
	"testing"
)

func TestRejectedBrowserGetsAPageWithTheSameStatus(t *testing.T) {
	s := New(options())
	for _, c := range []struct {
		method, target string
		token          bool
		status         int
		kind           string
	}{
		{"GET", "/", true, 401, textHTML},
		{"GET", "/dashboard", true, 401, textHTML},
		{"GET", "/metrics", true, 401, textHTML},
		{"GET", "/dashboard", false, 404, textHTML},
		{"GET", "/?<b>=1&<b>=2", false, 400, textHTML},
		{"GET", "/api/v1/status", true, 401, problemType},
		{"POST", "/", true, 401, problemType},
	} {
		in := connInfo{token: c.token}
		w := callBy(s, in, c.method, c.target, "", "Accept", "text/html,*/*;q=0.8")
		if kind := w.Header().Get("Content-Type"); w.Code != c.status || kind != c.kind {
			t.Errorf("%s %s from a browser: %d %s, want %d %s", c.method, c.target, w.Code, kind, c.status, c.kind)
		}
		if page := w.Body.String(); c.kind == textHTML && (!strings.Contains(page, "roost web") || strings.Contains(page, "<b>")) {
			t.Errorf("the page for %s must name 'roost web' and escape the request:\n%s", c.target, page)
		}
		w = callBy(s, in, c.method, c.target, "", "Accept", "*/*")
		if kind := w.Header().Get("Content-Type"); w.Code != c.status || kind != problemType {
			t.Errorf("%s %s from a script: %d %s, want %d %s", c.method, c.target, w.Code, kind, c.status, problemType)
		}
	}
}
