package core

import (
	"slices"
	"time"
)

// Auth configures how the requests of a route are authenticated. Exactly one of Users and PoolID is
// set. Routes with equal settings share one Auth.
type Auth struct {
	// Basic auth.
	Users string `setting:"users,local"` // absolute path of the htpasswd file
	Realm string `setting:"realm"`       // needs no escaping inside quotes

	// Forward auth.
	Pool    PoolRef       `setting:"-"`
	PoolID  PoolID        `setting:"pool"`
	Port    string        `setting:"port"` // name of the node port to use; "" for the node's main address
	Host    string        `setting:"host"` // the Host that the service gets; "" for the pool's server name or the node's address
	Path    string        `setting:"path"` // the request target that the service gets
	Copy    []string      `setting:"copy"` // names of the response fields that replace the client's, as written
	Timeout time.Duration `setting:"timeout"`
}

// IsBasic reports whether a checks passwords itself, and does not call a service.
func (a *Auth) IsBasic() bool { return a.Users != "" }

// SameCheck reports whether a request that has passed a need not pass b as well.
func (a *Auth) SameCheck(b *Auth) bool {
	return a.Users == b.Users && a.PoolID == b.PoolID && a.Port == b.Port && a.Host == b.Host && a.Path == b.Path && slices.Equal(a.Copy, b.Copy)
}

// UsersProblem describes an htpasswd file that cannot be read, or has invalid lines.
type UsersProblem struct {
	File       string    `json:"file"`
	Unreadable bool      `json:"unreadable"` // all users are refused, not only those of the invalid lines
	Since      time.Time `json:"since"`      // when the problem was detected
	Reason     string    `json:"reason"`
	Fix        string    `json:"fix"`
}

// MaxCopiedFields is the maximum length of Auth.Copy.
const MaxCopiedFields = 32
