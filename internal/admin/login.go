package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"roost/internal/admin/api"
	"roost/internal/admin/logtag"
	"roost/internal/core"
)

// loginRoutes registers the routes for browser logins, which use no cookies. A link is created over
// the unix socket, and the page exchanges the link's secret for a token.
func (r *router) loginRoutes() {
	offered := r.options.Token != nil
	add(r, http.MethodPost, "/links", "link", "Create a login link for the web page", offered,
		[]int{http.StatusConflict, http.StatusServiceUnavailable}, r.makeLink, func(op *huma.Operation, needs *operation) {
			needs.socketOnly = true
			op.Description = "Available over the unix socket only. A link works once and expires after a minute. At most 64 links can be unused at a time."
		})
	add(r, http.MethodPost, "/session", "login", "Exchange a link's secret for a token", offered, nil,
		r.login, func(op *huma.Operation, needs *operation) {
			needs.tokenRule = freeWithoutQuery
			op.Security = []map[string][]string{{}}
			op.Description = "The token allows the operations session, logout, view and its stream, where, drain, undrain, pin and unpin. " +
				"A read-only token allows the last four only with dry_run=true. A token is valid until it expires or logs out, or the admin token changes."
		})
	add(r, http.MethodGet, "/session", "session", "Show the permissions and expiry of the caller's token", offered, nil,
		func(ctx context.Context, _ *noInput) (*answer[api.Session], error) {
			s, _ := ctx.Value(sessionKey{}).(*session)
			return &answer[api.Session]{s.show()}, nil
		})
	add(r, http.MethodDelete, "/session", "logout", "End the login of the caller's token", offered, nil, r.logout, func(op *huma.Operation, _ *operation) {
		op.Description = "This balancer refuses the token from then on, also after a restart. The admin token is not affected."
	})
}

func (s *Server) logout(ctx context.Context, _ *noInput) (*answer[api.Session], error) {
	login, _ := ctx.Value(sessionKey{}).(*session)
	if login != nil {
		s.logouts.add(login, time.Now())
	}
	return &answer[api.Session]{login.show()}, nil
}

func (s *Server) makeLink(_ context.Context, in *struct{ Body api.LinkRequest }) (*answer[api.Link], error) {
	lifetime, err := time.ParseDuration(cmp.Or(in.Body.Lifetime, api.DefaultLifetime.String()))
	if err != nil || lifetime < api.MinLifetime || lifetime > api.MaxLifetime {
		return nil, refuse(http.StatusUnprocessableEntity, api.CodeInvalid, "body.lifetime: %q is not a duration from %v to %.0fh",
			in.Body.Lifetime, api.MinLifetime, api.MaxLifetime.Hours())
	}
	settings := s.settings()
	if settings.Address == "" {
		return nil, refuse(http.StatusConflict, api.CodeNoListener, "the web page needs an admin listener, and this balancer has none")
	}
	now := time.Now().UTC().Truncate(time.Millisecond)
	secret := rand.Text()
	begins := session{expires: now.Add(lifetime), readOnly: in.Body.ReadOnly}
	l := link{expires: now.Add(min(lifetime, linkLifetime)), token: s.options.Token().sign(begins)}
	if !s.links.add(secret, l, now) {
		return nil, refuse(http.StatusServiceUnavailable, api.CodeTooManyLinks, "the limit of %d unused links is reached; try again in a minute", maxLinks)
	}
	target, address := s.pageURL(settings)
	target.Fragment = secret
	return &answer[api.Link]{api.Link{URL: target.String(), Expires: l.expires, Address: address, Listen: settings.Address, Session: begins.show()}}, nil
}

// pageURL returns the URL of the web page for browsers, and the address at which this machine
// reaches the admin listener.
func (s *Server) pageURL(settings core.Admin) (target url.URL, address string) {
	host, port, _ := net.SplitHostPort(settings.Address)
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	if port == "0" {
		port = strconv.Itoa(int(s.port.Load()))
	}
	address = net.JoinHostPort(host, port)
	target = url.URL{Scheme: "http", Host: address, Path: "/ui"}
	if settings.TLS != nil {
		target.Scheme = "https"
		if len(settings.Names) > 0 { // certificates rarely cover IP addresses
			target.Host = net.JoinHostPort(settings.Names[0], port)
		}
	}
	return target, address
}

type loginInput struct {
	Body   api.LinkSecret
	client string
}

// Resolve records the client's address. It is called by huma.
func (in *loginInput) Resolve(c huma.Context) []error {
	in.client = c.RemoteAddr()
	return nil
}

func (s *Server) login(_ context.Context, in *loginInput) (*answer[api.Login], error) {
	now := time.Now()
	token := s.links.take(in.Body.Secret, now)
	begins := s.options.Token().verify(token, now)
	if begins == nil {
		s.refusals.log(s.log, now, in.client, true)
		return nil, huma.ErrorWithHeaders(refuse(http.StatusUnauthorized, api.CodeLinkInvalid,
			"this link was used already or has expired; 'roost web' prints a new one"), http.Header{"Www-Authenticate": {challenge}})
	}
	s.log.InfoContext(logtag.Kind(api.EventRoutine), "web page login", "client", in.client, "read_only", begins.readOnly, "expires", begins.expires)
	return &answer[api.Login]{api.Login{Token: token, Session: begins.show()}}, nil
}
