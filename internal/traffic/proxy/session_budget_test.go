package proxy

import (
	"bytes"
	"fmt"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/protocol/h1"
)

// Each login replaces the application's cookie, and the next request must find the new value.
func TestLearningAndUsingCookiesAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	const logins = 50
	s := newSite(t, core.MissingBalance)
	var requests, responses []string
	for i := range logins + 2 {
		requests = append(requests, lines("GET / HTTP/1.1", "Host: h", fmt.Sprintf("Cookie: a=b; s=token%03d", i)))
		responses = append(responses, lines("HTTP/1.1 200 OK", "Content-Length: 5", fmt.Sprintf("Set-Cookie: s=token%03d; Path=/", i+1)))
	}
	s.begin("")
	node, _ := s.finish("Set-Cookie: s=token000")
	// All texts have the same layout, so one parse serves for all.
	parse(t, h1.Request, requests[0], &s.req)
	parse(t, h1.Response, responses[0], &s.res)
	buf := make([]byte, 0, 4096)
	i := 0
	allocs := testing.AllocsPerRun(logins, func() {
		s.keepAlive(requests[i], responses[i], buf)
		if a := &s.x.Attempt; a.Node != node || a.Why != core.WhyRemembered {
			t.Fatalf("request %d went to node %d (%v), want the remembered node %d", i, a.Node, a.Why, node)
		}
		i++
	})
	if allocs != 0 {
		t.Errorf("request with a learned cookie: %v allocations, want 0", allocs)
	}
}

func TestSettingAndUsingOwnCookieAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	s := newSite(t, core.MissingSetCookie)
	_, cookie := s.visit("")
	parse(t, h1.Response, aResponse, &s.res)
	buf := make([]byte, 0, 4096)
	for request, hasCookie := range map[string]bool{
		lines("GET / HTTP/1.1", "Host: h"):                           false,
		lines("GET / HTTP/1.1", "Host: h", "Cookie: a=b; s="+cookie): true,
	} {
		parse(t, h1.Request, request, &s.req)
		allocs := testing.AllocsPerRun(50, func() {
			response := s.keepAlive(request, aResponse, buf)
			if bytes.Contains(response, []byte("Set-Cookie: s=")) == hasCookie || (s.x.Attempt.Why == core.WhyCookie) != hasCookie {
				t.Fatalf("request %q: Why = %v, response %q; want WhyCookie if it has the cookie, and otherwise a Set-Cookie", request, s.x.Attempt.Why, response)
			}
		})
		if allocs != 0 {
			t.Errorf("request %q: %v allocations, want 0", request, allocs)
		}
	}
}
