package admin

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"roost/internal/admin/api"
)

// session is a web page login. Its token has the form web1.EXPIRES.MODE.MAC and is signed with the
// admin token, so only logouts are stored. Sessions survive an upgrade, and changing the admin token
// ends them all.
type session struct {
	token    string // set by verify
	expires  time.Time
	readOnly bool
}

const sessionPrefix = "web1."

// sessionKey is the context key of a request's *session.
type sessionKey struct{}

// sign returns the token of a session. EXPIRES is in Unix milliseconds, and MODE is ro or rw. MAC is
// the HMAC-SHA-256 of the preceding text in base64url, keyed with the SHA-256 of the admin token.
func (t Token) sign(s session) string {
	mode := "rw"
	if s.readOnly {
		mode = "ro"
	}
	claims := fmt.Sprintf("%s%d.%s.", sessionPrefix, s.expires.UnixMilli(), mode)
	mac := hmac.New(sha256.New, t.sum[:])
	mac.Write([]byte(claims))
	return claims + base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// verify returns the session for a token, or nil if t did not sign the token or it has expired.
func (t Token) verify(text string, now time.Time) *session {
	expires, rest, _ := strings.Cut(strings.TrimPrefix(text, sessionPrefix), ".")
	millis, err := strconv.ParseInt(expires, 10, 64)
	s := session{token: text, expires: time.UnixMilli(millis).UTC(), readOnly: strings.HasPrefix(rest, "ro.")}
	if err != nil || !t.known || !hmac.Equal([]byte(text), []byte(t.sign(s))) || !now.Before(s.expires) {
		return nil
	}
	return &s
}

// viewStream is the mux pattern of the only stream that sessions may open.
const viewStream = "GET " + root + "/view/stream"

// check returns the reason that the session may not use a route, or nil. Only the routes listed
// here are allowed.
func (s *session) check(r *http.Request, pattern string) *failure {
	const pool = root + "/pools/{pool}"
	switch pattern {
	case "GET " + root + "/session", "DELETE " + root + "/session", "GET " + root + "/view", viewStream, "GET " + pool + "/keys/where",
		"GET " + pool + "/nodes/{node}/groups":
		return nil
	case "POST " + pool + "/nodes/{node}/drain", "POST " + pool + "/nodes/{node}/undrain", "PUT " + pool + "/pins", "DELETE " + pool + "/pins":
		// Accept only this exact spelling, so that the handler cannot parse it differently.
		// checkQuery rejects a second dry_run.
		if s.readOnly && !slices.Contains(strings.Split(r.URL.RawQuery, "&"), "dry_run=true") {
			return refuse(http.StatusForbidden, api.CodeReadOnly, "this login is read-only; to make changes, log in with 'roost web' without --read-only")
		}
		return nil
	}
	return refuse(http.StatusForbidden, api.CodeAdminOnly, "a web page login does not allow %s %s; use the admin token or the unix socket", r.Method, r.URL.Path)
}

// show converts s to its API form. A nil s stands for the admin token or the unix socket.
func (s *session) show() api.Session {
	if s == nil {
		return api.Session{}
	}
	return api.Session{Expires: &s.expires, ReadOnly: s.readOnly}
}
