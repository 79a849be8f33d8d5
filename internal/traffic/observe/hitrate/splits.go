package hitrate

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// splitFor is how long a key counts after load has sent one of its long connections away from its first home.
const splitFor = 10 * time.Minute

// splits holds the latest distinct keys with such a connection, newest first.
type splits [4]struct {
	key core.KeyHash
	at  mono.Time
}

// isSpreadConnection reports whether a record is of a long connection whose node was chosen by load.
func isSpreadConnection(r *core.Record, why core.Why) bool {
	isLong := r.Status == 101 || r.Method == ""
	return isLong && (why == core.WhyNextHome || why == core.WhyHot || why == core.WhySpill || why == core.WhyLeast)
}

func (s *splits) add(key core.KeyHash, now mono.Time) {
	replaced := len(s) - 1
	for i := range s {
		if s[i].key == key {
			replaced = i
		}
	}
	copy(s[1:replaced+1], s[:replaced])
	s[0].key = key
	s[0].at = now
}

func (s *splits) count(now mono.Time) (n int) {
	for i := range s {
		if s[i].key != 0 && now.Sub(s[i].at) < splitFor {
			n++
		}
	}
	return n
}
