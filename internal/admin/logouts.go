package admin

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"sync"
	"time"

	"roost/internal/machine/atomicfile"
)

// logouts holds the logins that were ended before their expiry. Only a valid login can add itself, and each
// needs a link from the unix socket, so clients cannot make the list grow.
type logouts struct {
	file *atomicfile.State // nil to keep them only in memory

	mu      sync.Mutex
	expires map[string]int64 // Unix milliseconds, by loginID
}

// loginID returns the hexadecimal SHA-256 of a token, so that the file does not reveal it.
func loginID(token string) string {
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:])
}

func (l *logouts) load(file *atomicfile.State) {
	l.file = file
	if file != nil {
		l.expires, _ = atomicfile.LoadJSON[map[string]int64](file)
	}
}

func (l *logouts) has(token string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, found := l.expires[loginID(token)]
	return found
}

// add ends a login. If the file cannot be written, the login is still ended until the next start.
func (l *logouts) add(s *session, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.expires == nil {
		l.expires = map[string]int64{}
	}
	maps.DeleteFunc(l.expires, func(_ string, expires int64) bool { return expires <= now.UnixMilli() })
	l.expires[loginID(s.token)] = s.expires.UnixMilli()
	if l.file != nil {
		l.file.SaveJSON(l.expires)
	}
}
