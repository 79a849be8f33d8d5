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
	const closes, resets = 0, 1
	for _, c := range []struct {
		localhost, shop int
		shopIsGuess     bool
		passes          bool
		asked           string // in two checks
	}{
		{200, 200, false, true, "localhost localhost"},
		{502, 200, false, false, "localhost localhost"},
		{400, 200, false, true, "localhost shop shop"},
		{closes, 200, false, true, "localhost shop shop"},
		{301, 200, false, true, "localhost shop shop"},
		{302, 302, false, true, "localhost shop shop"},
		{301, 500, false, false, "localhost shop localhost shop"},
		{301, 401, false, true, "localhost shop localhost shop"},
		{301, closes, false, true, "localhost shop localhost shop"},
		{301, resets, false, true, "localhost shop localhost shop"},
		{301, 500, true, true, "localhost localhost"},
		{400, 200, true, true, "localhost shop shop"},
	} {
		hosts := make(chan string, 4)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			hosts <- r.Host
			status := c.shop
			if r.Host == "localhost" {
				status = c.localhost
			}
			if status == closes {
				panic(http.ErrAbortHandler)
			}
			if status == resets {
				conn, _, _ := w.(http.Hijacker).Hijack()
				conn.(*net.TCPConn).SetLinger(0)
				conn.Close()
				return
			}
			w.WriteHeader(status)
		}))
		p := &program{}
		for range 2 {
			err := p.checkServer(t.Context(), core.Readiness{HTTP: "/up", Host: "shop", HostIsGuess: c.shopIsGuess}, server.Listener.Addr().(*net.TCPAddr).Port)
			if (err == nil) != c.passes {
				t.Errorf("status %d for localhost and %d for shop: checkServer() = %v, want a pass: %v", c.localhost, c.shop, err, c.passes)
			}
		}
		server.Close()
		var asked []string
		for len(hosts) > 0 {
			asked = append(asked, <-hosts)
		}
		if got := strings.Join(asked, " "); got != c.asked {
			t.Errorf("status %d for localhost and %d for shop: the checks asked %q, want %q", c.localhost, c.shop, got, c.asked)
		}
	}
}
