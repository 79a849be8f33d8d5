package rate

import (
	"net/netip"

	"roost/internal/core"
)

const (
	// maxRefusals is the number of buckets that one call of Refusals can report. If more are limited,
	// those with the most refusals tend to be reported, because they come first.
	maxRefusals = 256
	// maxName is the number of bytes of a key that are kept for display.
	maxName = 64
)

// Refusal describes a client or key that a limit has refused.
type Refusal struct {
	Bucket uint64 // identifies the combination of limit and subject
	Route  *core.Route
	Rate   core.Rate
	Count  int

	IsKey  bool
	Client netip.Prefix // invalid for a key, and for clients without an address
	Key    string
	Cut    bool         // Key is truncated
	Hash   core.KeyHash // of the whole key
}

// refusalNote is queued at the first refusal of a bucket since it was last reported.
type refusalNote struct {
	bucket
	route   *core.Route
	rate    *core.Rate
	subject uint64
	isKey   bool
	keyLen  int
	name    [maxName]byte
}

func (t *table) noteRefusal(b bucket, rt *core.Route, r *core.Rate, subject Subject) {
	if (b.refused.Load() == 0 && t.refused.Len() >= maxRefusals) || b.refused.Add(1) > 1 {
		return
	}
	cell := t.refused.Claim()
	if cell == nil {
		b.refused.Store(0)
		return
	}
	n := &cell.Value
	n.bucket = b
	n.route = rt
	n.rate = r
	n.subject = subject.id
	n.isKey = subject.key != nil
	if n.isKey {
		n.keyLen = len(subject.key.Bytes)
		copy(n.name[:], subject.key.Bytes)
	}
	cell.Publish()
}

// Refusals calls report for each bucket that has refused requests since the last call. It must not be
// called concurrently.
func (l *Limiter) Refusals(report func(Refusal)) {
	t := l.table.Load()
	if t == nil {
		return
	}
	t.refused.Drain(func(n *refusalNote) {
		r := Refusal{Bucket: n.id, Route: n.route, Rate: *n.rate, Count: 1, IsKey: n.isKey,
			Key: string(n.name[:min(n.keyLen, maxName)]), Cut: n.keyLen > maxName, Hash: core.KeyHash(n.subject)}
		if n.owner.Load() == n.id {
			r.Count = max(int(n.refused.Swap(0)), 1)
		}
		if !n.isKey {
			r.Client = Subject{id: n.subject}.Network()
		}
		report(r)
	})
}
