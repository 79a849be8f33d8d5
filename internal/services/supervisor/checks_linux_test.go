package supervisor

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestCheckAsksLocalhostBeforeTheRoutesHost(t *testing.T) {
	t.Parallel()
	const closes = 0
	for _, c := range []struct {
		localhost int // the route's host always gets 200
		passes    bool
		asked     string // in two checks
	}{
		{200, true, "localhost localhost"},
		{502, false, "localhost localhost"},
		{400, true, "localhost shop shop"},
		{closes, true, "localhost shop shop"},
	} {
		hosts := make(chan string, 4)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch hosts <- r.Host; {
			case r.Host != "localhost":
			case c.localhost == closes:
				panic(http.ErrAbortHandler)
			default:
				w.WriteHeader(c.localhost)
			}
		}))
		p := &program{}
		for range 2 {
			err := p.checkServer(t.Context(), core.Readiness{HTTP: "/up", Host: "shop"}, server.Listener.Addr().(*net.TCPAddr).Port)
			if (err == nil) != c.passes {
				t.Errorf("status %d for localhost: checkServer() = %v, want a pass: %v", c.localhost, err, c.passes)
			}
		}
		server.Close()
		var asked []string
		for len(hosts) > 0 {
			asked = append(asked, <-hosts)
		}
		if got := strings.Join(asked, " "); got != c.asked {
			t.Errorf("status %d for localhost: the checks asked %q, want %q", c.localhost, got, c.asked)
		}
	}
}
