package api

import "time"

// Default and limits of a web page login's lifetime.
const (
	DefaultLifetime = 12 * time.Hour
	MinLifetime     = time.Second
	MaxLifetime     = 90 * 24 * time.Hour
)

// LinkRequest is a request to create a Link.
type LinkRequest struct {
	ReadOnly bool   `json:"read_only,omitempty" doc:"the login can change nothing"`
	Lifetime string `json:"lifetime,omitempty" doc:"of the login, from now: 1s to 2160h; 12h when left out" example:"12h"`
}

// Link is a single-use login link to the web page.
type Link struct {
	URL     string    `json:"url" doc:"its secret stands behind #"`
	Expires time.Time `json:"expires" doc:"in a minute, or with the session if that is sooner"`
	Address string    `json:"address" doc:"host:port at which the balancer's own machine reaches the admin listener"`
	Session Session   `json:"session" doc:"that the link begins"`
}

// LinkSecret is exchanged for a Login.
type LinkSecret struct {
	Secret string `json:"secret" doc:"what stands behind # in a link"`
}

// Session describes a token's permissions and expiry.
type Session struct {
	Expires  *time.Time `json:"expires,omitempty" doc:"left out for the admin token, which does not expire"`
	ReadOnly bool       `json:"read_only"`
}

// Login is a session with its token.
type Login struct {
	Token string `json:"token" doc:"a bearer token for the routes that the web page uses"`
	Session
}
