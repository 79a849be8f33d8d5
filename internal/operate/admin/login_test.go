package admin

import (
	"net/http/httptest"
	"strconv"
	"time"
)

// withLink gives s an unused link with that secret.
func withLink(s *Server, secret string) *Server {
	expires := time.Now().Add(time.Hour)
	s.links.add(secret, link{expires, s.options.Token().sign(session{expires: expires})}, time.Now())
	return s
}

// provokeLogin is provoke for the answers that only the routes of the login have; nil for all others.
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
