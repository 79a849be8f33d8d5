package admin

import (
	"crypto/sha256"
	"maps"
	"sync"
	"time"
)

const (
	linkLifetime = time.Minute
	maxLinks     = 64 // that are neither used nor expired
)

// links are the links to the web page that nobody has used yet. They end with the process.
type links struct {
	mu     sync.Mutex
	unused map[[sha256.Size]byte]link // by the hash of the secret, so that the time of a lookup tells nothing of it
}

type link struct {
	expires time.Time
	token   string // of the session that it begins
}

// add reports whether there was room for the link.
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

// take uses a link up and returns its token; "" if it is unknown, used or expired.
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
