package rate

import "time"

// Only busy buckets are reported to peers, so that most clients cause no messages. To find them, each
// slot runs a second bucket, coolAt, in which requests cost more. A bucket becomes busy when its second bucket
// is empty, and stays busy until the second bucket is full again. coolAt is only an estimate, so concurrent updates may
// overwrite each other.

const (
	// busyFactor makes a bucket busy if it gets more than a quarter of this balancer's even share of
	// the limit.
	busyFactor = 4
	// busyBit is set in slot.coolAt if the bucket is busy, or was at its last request.
	busyBit = 1
)

// note records an admitted request. If the bucket is busy, note hands it to the Sharer.
func (l *Limiter) note(t *table, b bucket, cost, size, peers, now int64) {
	factor := busyFactor * (peers + 1)
	threshold := max(size, int64(time.Second))
	coolAt := b.coolAt.Load()
	heat := max(coolAt-now, 0) + cost*factor
	switch {
	case coolAt&busyBit != 0 && coolAt > now:
		if coolAt-now < threshold { // the busiest buckets skip most stores
			b.coolAt.Store((now + min(heat, 2*threshold)) | busyBit)
		}
		b.taken.Add(cost)
	case heat > threshold:
		b.coolAt.Store((now + heat) | busyBit)
		b.taken.Add(heat / factor) // includes the requests that made the bucket busy
	case b.shared.Load(): // the bucket is busy on a peer
		b.coolAt.Store(0)
		b.taken.Add(heat / factor)
	default:
		b.coolAt.Store((now + heat) &^ busyBit)
		return
	}
	if !b.shared.Load() && b.shared.CompareAndSwap(false, true) {
		l.handOver(t, b)
	}
}

// unnote undoes note.
func (b bucket) unnote(cost, peers int64) {
	if b.shared.Load() || b.coolAt.Load()&busyBit != 0 {
		b.taken.Add(-cost)
	} else {
		b.coolAt.Add(-cost * busyFactor * (peers + 1))
	}
}

func (l *Limiter) handOver(t *table, b bucket) {
	cell := t.busy.Claim()
	if cell == nil {
		b.shared.Store(false)
		l.unshared.Add(1)
		return
	}
	cell.Value = b
	cell.Publish()
	select {
	case l.busy <- struct{}{}: // succeeds only once while the Sharer is active
	default:
	}
}
