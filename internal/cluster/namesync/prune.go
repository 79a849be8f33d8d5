package namesync

import (
	"context"
	"time"

	"roost/internal/core"
)

const (
	pruneEvery = 5 * time.Minute
	// A log of more than smallLog bytes is rewritten only once 1/expiredPart of its names have expired,
	// because all peers then fetch it again.
	smallLog    = 64 << 10
	expiredPart = 16
)

// prune drops the names of expired groups. It keeps those that were added since its last call, because a
// name may arrive before the planner has counted its group.
func (n *Names) prune(ctx context.Context) {
	logs, _ := n.logs()
	for _, l := range logs {
		remembered, err := n.o.Remembered(ctx, l.pool)
		if err != nil {
			return // the balancer is stopping
		}
		n.mu.Lock()
		b := n.books[l.pool]
		settled := b.settled
		b.settled = len(l.records)
		names := b.Len()
		n.mu.Unlock()

		expired := 0
		for name := range l.records[:settled].All() {
			if !remembered(name.Hash) {
				expired++
			}
		}
		worthwhile := len(l.records) <= smallLog || expired >= names/expiredPart
		if expired > 0 && worthwhile {
			n.rewrite(l.pool, settled, remembered)
		}
	}
}

// applySetting rewrites the logs that began under another value of admin.show_keys, so that keys that
// are now hidden leave the memory and the file. It reports whether there was such a log.
func (n *Names) applySetting() bool {
	var outdated []core.PoolID
	n.mu.Lock()
	for pool, b := range n.books {
		if b.show != n.show {
			outdated = append(outdated, pool)
		}
	}
	n.mu.Unlock()
	for _, pool := range outdated {
		n.rewrite(pool, 0, nil)
	}
	return len(outdated) > 0
}

// rewrite replaces a pool's book with a copy that has no hidden keys. Of the records before the offset
// end, it copies only the remembered ones. Most of the work is done without the lock, so only one goroutine may call it.
func (n *Names) rewrite(pool core.PoolID, end int, remembered func(core.KeyHash) bool) {
	n.mu.Lock()
	old := n.books[pool]
	records := old.Records()
	next := newBook(n.show)
	n.mu.Unlock()

	for name := range records[:end].All() {
		if remembered(name.Hash) {
			next.Add(name.Shown(next.show))
		}
	}
	for name := range records[end:].All() {
		next.Add(name.Shown(next.show))
	}
	next.settled = len(next.Records())

	n.mu.Lock()
	defer n.mu.Unlock()
	for name := range old.Records()[len(records):].All() {
		next.Add(name.Shown(next.show))
	}
	n.books[pool] = next
	if next.Len() == 0 {
		delete(n.books, pool)
	}
	n.version++
}
