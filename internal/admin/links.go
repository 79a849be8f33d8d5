package admin

import (
	"crypto/sha256"
	"maps"
	"sync"
	"time"
)

const (
	linkLifetime = time.Minute
	maxLinks     = 64 // maximum number of unused, unexpired links
)

// links holds the unused login links to the web page. They do not survive the process.
type links struct {
	mu     sync.Mutex
	unused map[[sha256.Size]byte]link // keyed by the secret's hash, to prevent timing attacks
}

type link struct {
	expires time.Time
	token   string // token of the session that the link starts
}

// add stores a link and reports whether there was room for it.
func (ls *links) add(secret string, l link, now time.Time) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	maps.DeleteFunc(ls.unused, func(_ [sha256.Size]byte, old link) bool { return !now.Before(old.expires) })
	if len(ls.unused) >= maxLinks {
		return false
	}
	if ls.unused == nil {
		ls.unused = map[[sha256.Size]byte]link{}
	}
	ls.unused[sha256.Sum256([]byte(secret))] = l
	return true
}

// take consumes a link and returns its token, or "" if the link is unknown, used or expired.
func (ls *links) take(secret string, now time.Time) string {
	hash := sha256.Sum256([]byte(secret))
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.unused[hash]
	delete(ls.unused, hash)
	if !now.Before(l.expires) {
		return ""
	}
	return l.token
}
