package sticky

import (
	"testing"

	"roost/internal/core"
)

func TestCookiesThatBrowsersReject(t *testing.T) {
	domain := core.Cookie{Domain: "example.com"}
	none := core.Cookie{SameSite: core.SameSiteNone}
	for _, c := range []struct {
		cookie      core.Cookie
		host        string
		https, want bool
	}{
		{domain, "example.com", false, false},
		{domain, "Shop.Example.com", false, false},
		{domain, "myexample.com", true, true},
		{domain, "a.org", true, true},
		{none, "example.com", true, false},
		{none, "localhost", false, false},
		{none, "example.com", false, true},
	} {
		if got := IsRejected(&c.cookie, c.host, c.https); got != c.want {
			t.Errorf("IsRejected(%+v, %s, %t) = %t, want %t", c.cookie, c.host, c.https, got, c.want)
		}
	}
}

func TestPathsOfACookie(t *testing.T) {
	for path, want := range map[string]bool{"/app": true, "/app/": true, "/app/x": true, "/apple": false, "/": false} {
		if got := InPath(path, "/app"); got != want {
			t.Errorf("InPath(%s, /app) = %t, want %t", path, got, want)
		}
	}
}
