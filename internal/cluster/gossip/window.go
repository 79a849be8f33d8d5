package gossip

// windowSize is how far a request number may lag behind the highest one seen. It exceeds the number
// of requests that one member sends another while a request is in flight.
const windowSize = 1024

// window is an anti-replay window of request numbers, which ensures that a replayed request is
// never handled twice. Numbers older than the window count as seen (as in RFC 4303, 3.4.3).
type window struct {
	top  uint64 // the highest number seen
	seen [windowSize / 64]uint64
}

// first reports whether n is new, and marks it as seen. Numbers begin at 1.
func (w *window) first(n uint64) bool {
	if n == 0 || n+windowSize <= w.top {
		return false
	}
	if n > w.top {
		for i := w.top + 1; i <= n && i <= w.top+windowSize; i++ {
			w.seen[i%windowSize/64] &^= 1 << (i % 64)
		}
		w.top = n
	}
	bit := uint64(1) << (n % 64)
	if w.seen[n%windowSize/64]&bit != 0 {
		return false
	}
	w.seen[n%windowSize/64] |= bit
	return true
}
