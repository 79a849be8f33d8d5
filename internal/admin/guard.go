package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// handle serves one request.
func (s *Server) handle(out http.ResponseWriter, r *http.Request, in connInfo) {
	w := &response{ResponseWriter: out, conn: out}
	w.limit()
	defer s.finish(w, r)
	h := w.Header()
	h.Set("Cache-Control", "no-store")
	h.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("X-Content-Type-Options", "nosniff")
	from := s.identify(r, in)
	if !from.known {
		h.Set("Connection", "close") // unauthenticated clients must not hold the few connections
	}
	if from.session != nil && from.session.readOnly {
		filter := &outputFilter{ResponseWriter: out}
		defer filter.finish() // fails only if the client has disconnected
		w.ResponseWriter = filter
		r.Header.Del("Accept-Encoding") // the filter cannot read a compressed body
	}
	if f := s.check(w, r, in, from); f != nil {
		if isBrowserVisit(r) {
			f.writePage(w)
		} else {
			f.write(w)
		}
		return
	}
	http.NewResponseController(out).SetReadDeadline(time.Time{}) // the body is read; later reads only detect a disconnect
	r.Header.Del("Accept")                                       // every route has a single response type
	if from.session != nil {
		r = r.WithContext(context.WithValue(r.Context(), sessionKey{}, from.session))
	}
	if s.pattern(r) == viewStream { // the stream writes every second and ends on a write error
		w.allowed = func() bool { return s.identify(r, in).known }
	}
	s.mux.ServeHTTP(w, r)
}

// check returns the reason to reject a request, or nil.
func (s *Server) check(w *response, r *http.Request, in connInfo, from caller) *failure {
	settings := s.settings()
	pattern := s.pattern(r)
	op, found := s.operations[pattern]
	switch {
	case !isOurHost(r.Host, settings):
		return refuse(http.StatusForbidden, api.CodeHostUnknown,
			"the admin API does not accept the host name %q; use an address or localhost, or add the name to admin.names", r.Host)
	case !sameOrigin(r, in):
		return refuse(http.StatusForbidden, api.CodeOriginForeign, "the admin API does not accept cross-origin requests")
	case !from.known && !op.needsNoToken(r, settings):
		return s.refuseUnknown(w, r)
	case !found:
		return s.refuseUnrouted(w, r)
	case op.socketOnly && !in.socket:
		return refuse(http.StatusForbidden, api.CodeSocketOnly, "%s %s is available over the unix socket only", r.Method, r.URL.Path)
	case from.session != nil && !op.needsNoToken(r, settings):
		if f := from.session.check(r, pattern); f != nil {
			return f
		}
	}
	if f := checkQuery(r.URL.RawQuery, op); f != nil {
		return f
	}
	return readBody(w.conn, r, op.body)
}

// pattern returns the mux pattern that matches r, or "" if there is none. An unclean path matches
// nothing instead of being redirected.
func (s *Server) pattern(r *http.Request) string {
	if p := r.URL.EscapedPath(); !strings.HasPrefix(p, "/") || p != path.Clean(p) {
		return ""
	}
	_, pattern := s.mux.Handler(r)
	return pattern
}

// refuseUnrouted rejects a request that matches no route: with 405 if another method would match,
// and otherwise with 404.
func (s *Server) refuseUnrouted(w *response, r *http.Request) *failure {
	var allowed []string
	for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete} {
		other := *r
		other.Method = method
		if s.pattern(&other) != "" {
			allowed = append(allowed, method)
		}
	}
	if allowed == nil {
		return refuse(http.StatusNotFound, api.CodeNoRoute, "not found; / lists the pages, and /api/v1/openapi.json describes the API")
	}
	w.Header().Set("Allow", strings.Join(allowed, ", "))
	return refuse(http.StatusMethodNotAllowed, api.CodeMethod, "%s takes %s, not %s", r.URL.Path, strings.Join(allowed, ", "), r.Method)
}

// checkQuery rejects ambiguous queries. huma checks the parameter names.
func checkQuery(query string, op operation) *failure {
	values, err := url.ParseQuery(query)
	if err != nil {
		return refuse(http.StatusBadRequest, api.CodeBadRequest, "the query cannot be read: %v", err)
	}
	for name, v := range values {
		switch {
		case len(v) > 1:
			return refuse(http.StatusBadRequest, api.CodeBadRequest, "%q appears in the query %d times", name, len(v))
		case v[0] == "" && !op.page:
			return refuse(http.StatusBadRequest, api.CodeBadRequest, "%q in the query has no value", name)
		}
	}
	return nil
}

// isOurHost reports whether a Host field can refer to this server. It prevents DNS rebinding: a
// page whose domain resolves to this machine sends that domain, and cannot make the browser send an
// IP address, localhost or a configured name. An empty Host is allowed, since browsers always send
// one.
func isOurHost(host string, settings core.Admin) bool {
	name := hostname(host)
	if _, err := netip.ParseAddr(name); err == nil || host == "" {
		return true
	}
	for _, ours := range append([]string{"localhost", hostname(settings.Address)}, settings.Names...) {
		if ours != "" && strings.EqualFold(name, ours) {
			return true
		}
	}
	return false
}

// hostname strips the port and brackets from host.
func hostname(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		return name
	}
	return strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
}

// sameOrigin reports whether r is not a cross-origin request. Clients other than browsers send no
// Origin.
func sameOrigin(r *http.Request, in connInfo) bool {
	for _, origin := range r.Header.Values("Origin") {
		scheme, host, _ := strings.Cut(origin, "://")
		matches := (scheme == "http" && !in.secure) || (scheme == "https" && (in.secure || in.socket)) // a unix socket may be behind a TLS proxy
		if !matches || !strings.EqualFold(host, r.Host) {
			return false
		}
	}
	return true
}

// caller describes the sender of a request.
type caller struct {
	known   bool     // the token is valid, or the listener requires none
	session *session // nil unless the token is a session token
}

func (s *Server) identify(r *http.Request, in connInfo) caller {
	text := bearer(r)
	if text == "" || s.options.Token == nil {
		return caller{known: !in.token}
	}
	token := s.options.Token()
	if login := token.verify(text, time.Now()); login != nil && !s.logouts.has(text) {
		return caller{known: true, session: login}
	}
	return caller{known: !in.token || token.matches(text)}
}

// challenge is the WWW-Authenticate value of every 401 response.
const challenge = `Bearer realm="roost"`

func (s *Server) refuseUnknown(w *response, r *http.Request) *failure {
	s.refusals.log(s.log, time.Now(), r.RemoteAddr, bearer(r) != "")
	w.Header().Set("WWW-Authenticate", challenge)
	if strings.HasPrefix(bearer(r), sessionPrefix) {
		return refuse(http.StatusUnauthorized, api.CodeUnauthorized, "this login has expired or was logged out, or the admin token has changed; 'roost web' prints a new link")
	}
	return refuse(http.StatusUnauthorized, api.CodeUnauthorized,
		"send Authorization: Bearer with the token from admin.token in the state directory; the unix socket needs no token")
}

// refusals logs unauthenticated requests, with a rate limit so that token guessing cannot flood the
// log.
type refusals struct {
	mu    sync.Mutex // guards next and count
	next  time.Time
	count int // requests refused since the last line
}

// refusalsEvery is the minimum interval between log lines about rejected requests.
const refusalsEvery = 10 * time.Second

func (f *refusals) log(log *slog.Logger, now time.Time, client string, shown bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count++
	if now.Before(f.next) {
		return
	}
	reason := "no token"
	if shown {
		reason = "wrong token"
	}
	log.Warn("admin request refused", "client", client, "reason", reason, "requests", f.count)
	f.next = now.Add(refusalsEvery)
	f.count = 0
}

// response is a ResponseWriter that records its status and sets write deadlines.
type response struct {
	http.ResponseWriter
	conn    http.ResponseWriter // net/http's own writer, which http.MaxBytesReader needs
	status  int                 // 0 until the header is written
	allowed func() bool         // if not nil, checked before each write
}

func (w *response) WriteHeader(status int) {
	w.status = status
	w.limit()
	w.ResponseWriter.WriteHeader(status)
}

func (w *response) Write(b []byte) (int, error) {
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	if w.allowed != nil && !w.allowed() {
		return 0, errors.New("the token is no longer valid")
	}
	return w.ResponseWriter.Write(b)
}

// Unwrap returns the underlying writer, for http.ResponseController.
func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// limit resets the write deadline.
func (w *response) limit() {
	http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(writeTimeout))
}

// finish counts a response. It also recovers from a panic, so that a bug fails only this request.
func (s *Server) finish(w *response, r *http.Request) {
	if bug := recover(); bug != nil {
		if err, ok := bug.(error); ok && errors.Is(err, http.ErrAbortHandler) {
			panic(bug)
		}
		s.log.Error("admin request panicked", "method", r.Method, "path", r.URL.Path, "panic", fmt.Sprint(bug), "stack", string(debug.Stack()))
		if w.status != 0 {
			panic(http.ErrAbortHandler) // the header is already sent, so abort the response
		}
		refuse(http.StatusInternalServerError, api.CodeInternal, "internal error; see the balancer's log for details").write(w)
	}
	if s.options.Metrics != nil {
		s.options.Metrics.admin[min(w.status/100, classes-1)].Add(1)
	}
}
