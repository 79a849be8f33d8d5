package tenantfile

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/format/human"
)

// A file may be on a share whose server has stopped responding. So each read has a goroutine of its own, which holds
// Keeper.mu only between its system calls, and nobody waits for a read that has taken longer than stallAfter.

const (
	pollEvery  = 100 * time.Millisecond
	stallAfter = 10 * time.Second
	// maxLoggedMoves is the number of holds and of their ends that one read logs.
	maxLoggedMoves = 100
)

// read is one look at a pool's file.
type read struct {
	began time.Time
	done  chan struct{}
}

// isStalled reports whether a read has taken too long. r may be nil.
func (r *read) isStalled() bool { return r != nil && time.Since(r.began) >= stallAfter }

// Poll applies the lines that the files have now, except in the files that have stalled.
func (k *Keeper) Poll() {
	await(k.reads(), stallAfter) // these may have begun before the last line
	await(k.beginReads(), stallAfter)
}

// await waits for each read until it has ended, or has taken limit.
func await(reads []*read, limit time.Duration) {
	for _, r := range reads {
		select {
		case <-r.done:
		case <-time.After(limit - time.Since(r.began)):
		}
	}
}

// reads returns the reads in progress.
func (k *Keeper) reads() (all []*read) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range k.pools {
		if p.read != nil {
			all = append(all, p.read)
		}
	}
	return all
}

// beginReads begins a read of each file that has none in progress, and returns the reads of all files.
func (k *Keeper) beginReads() (all []*read) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range slices.Collect(maps.Values(k.pools)) {
		if p.settings.Path == "" {
			continue
		}
		if p.read == nil {
			p.read = &read{began: time.Now(), done: make(chan struct{})}
			go k.poll(p, p.reader)
		}
		all = append(all, p.read)
	}
	return all
}

// poll performs p.read. reader is p.reader.
func (k *Keeper) poll(p *pool, reader *Reader) {
	now := mono.Now()
	changed := true
	err := ErrRewritten
	if reader != nil {
		changed, err = reader.Update(now, &k.mu)
	}
	if errors.Is(err, ErrRewritten) {
		changed = true
		reader, err = Read(p.settings, now)
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	defer close(p.read.done)
	p.read = nil
	p.reader = reader
	if k.pools[p.id] != p || p.paused { // the list that replaces this one must not be behind the accepted lines
		return
	}
	fault := p.fault
	accepted := p.Accepted
	k.accept(p, err)
	if p.fault == "" {
		k.logMoves(p, accepted.Count)
	}
	hasSettled := p.movingUntil != 0 && now >= p.movingUntil
	if (changed && err == nil) || p.fault != fault || p.Accepted != accepted || hasSettled {
		k.apply(p, now)
		k.share()
	}
}

// whyNoNewLines returns why the lines that are appended to a pool's file do not apply, or "".
func (p *pool) whyNoNewLines() string {
	if p.fault == "" && p.read.isStalled() {
		return fmt.Sprintf("a read of the tenants file has taken over %s", human.DurationExact(stallAfter))
	}
	return p.fault
}

// logMoves logs the holds and their ends among the entries after the first count.
func (k *Keeper) logMoves(p *pool, count int) {
	log := p.list.Log
	logged := 0
	for number := count + 1; number <= p.list.LastMove && logged < maxLoggedMoves; number++ {
		e := log.At(number)
		attrs := []any{"pool", string(p.id), "tenant", string(e.Tenant)}
		switch node := core.NodeID(e.Node.Name); {
		case node == core.HeldNode && e.Previous > 0:
			k.o.Log.Info("tenant is held", append(attrs, "node", log.At(e.Previous).Node.Name)...)
		case node == core.HeldNode:
			k.o.Log.Info("tenant is held", append(attrs, "node", string(k.own(p).Placed(string(e.Tenant))))...)
		case node == core.RemovedNode:
			k.o.Log.Info("tenant is removed", attrs...)
		case e.Previous > 0 && core.NodeID(log.At(e.Previous).Node.Name) == core.HeldNode:
			k.o.Log.Info("tenant is no longer held", append(attrs, "node", e.Node.Name)...)
		default:
			continue
		}
		logged++
	}
}
