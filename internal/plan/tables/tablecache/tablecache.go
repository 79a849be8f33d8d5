// Package tablecache caches the tables in effect and their encodings, for the store and for other
// balancers.
//
// After Put, the cache holds all tables of the current manifest. It drops tables that are not in
// the current, proposed or a recent manifest. A peer that still has a dropped table receives a
// whole table instead of a delta.
package tablecache

import (
	"maps"
	"slices"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

// maxPrevious is the number of manifests by which a peer may lag and still receive deltas.
const maxPrevious = 4

// keepPrevious is how long after the last change a peer still receives deltas.
const keepPrevious = 10 * time.Second

// Cache holds tables by digest. It is safe for concurrent use, and the zero value is an empty
// cache.
type Cache struct {
	mu         sync.Mutex // guards the fields below
	inForce    *core.Manifest
	previous   []*core.Manifest // oldest first
	proposed   *core.Manifest   // the latest proposal; the previous one may still be Put
	tables     map[core.Digest]*Table
	changed    chan struct{} // closed by the next Put; nil if there are no waiters
	codecs     map[core.PoolID]*codec
	quietSince time.Time // time of the first Expire after the last Put
}

// Table is a table with a lazily computed, cached encoding. Encoding a table takes longer than
// sending it.
type Table struct {
	*core.Table
	Encode func() []byte
}

// Propose adds a manifest and tables that may take effect soon.
func (c *Cache) Propose(m *core.Manifest, tables []*core.Table) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.proposed = m
	c.add(tables)
}

// add caches the tables that are not cached yet. Called with mu held.
func (c *Cache) add(tables []*core.Table) {
	if c.tables == nil {
		c.tables = map[core.Digest]*Table{}
	}
	for _, t := range tables {
		if c.tables[t.Digest] == nil {
			c.tables[t.Digest] = &Table{t, sync.OnceValue(func() []byte { return c.encode(t) })}
		}
	}
}

// workspaces holds idle buffers for encoding, each of about 1 MB.
var workspaces = sync.Pool{New: func() any { return new(place.Workspace) }}

// codec holds the state that the successive tables of a pool share for encoding and decoding.
type codec struct {
	mu    sync.Mutex
	ranks place.Ranks
}

// withWorkspace calls f with a workspace that has the ranks of a pool.
func (c *Cache) withWorkspace(pool core.PoolID, f func(*place.Workspace)) {
	c.mu.Lock()
	if c.codecs == nil {
		c.codecs = map[core.PoolID]*codec{}
	}
	if c.codecs[pool] == nil {
		c.codecs[pool] = new(codec)
	}
	own := c.codecs[pool]
	c.mu.Unlock()

	own.mu.Lock()
	defer own.mu.Unlock()
	ws := workspaces.Get().(*place.Workspace)
	defer workspaces.Put(ws)
	ws.Ranks = &own.ranks
	f(ws)
}

func (c *Cache) encode(t *core.Table) (b []byte) {
	c.withWorkspace(t.Pool, func(ws *place.Workspace) { b = ws.Encode(t) })
	return b
}

// Decode is like [place.Decode], but faster for a table that resembles the pool's last one.
func (c *Cache) Decode(pool core.PoolID, b []byte) (t *core.Table, err error) {
	c.withWorkspace(pool, func(ws *place.Workspace) { t, err = ws.Decode(b) })
	return t, err
}

// Put sets the manifest in effect. tables holds the tables that were not in the previous manifest.
func (c *Cache) Put(m *core.Manifest, tables []*core.Table) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.add(tables)
	if c.inForce != nil {
		c.previous = append(c.previous, c.inForce)
		c.previous = slices.Delete(c.previous, 0, max(0, len(c.previous)-maxPrevious))
	}
	c.inForce = m
	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
	c.quietSince = time.Time{}
	c.dropUnused()
}

// Expire drops the tables of earlier manifests once changes have stopped, and returns roughly how many
// bytes that frees. It should be called every few seconds.
func (c *Cache) Expire(now time.Time) (freed int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.quietSince.IsZero() {
		c.quietSince = now
	}
	if len(c.previous) == 0 || now.Sub(c.quietSince) < keepPrevious {
		return 0
	}
	c.previous = nil
	return c.dropUnused()
}

// dropUnused drops the tables that no manifest names, and returns the size of their pages. Called
// with mu held.
func (c *Cache) dropUnused() (freed int) {
	needed := append(slices.Clip(c.previous), c.inForce)
	if c.proposed != nil {
		needed = append(needed, c.proposed)
	}
	used := map[core.Digest]bool{}
	for _, m := range needed {
		for _, d := range m.Tables {
			used[d] = true
		}
	}
	for d, t := range c.tables {
		if !used[d] {
			delete(c.tables, d)
			freed += len(t.Pages) * core.PageSlots * core.RowLen * 2
		}
	}
	maps.DeleteFunc(c.codecs, func(id core.PoolID, _ *codec) bool { return !used[c.inForce.Tables[id]] })
	return freed
}

// InForce returns the manifest in effect, or nil before the first Put.
func (c *Cache) InForce() *core.Manifest {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.inForce
}

// Changed returns a channel that is closed by the next Put.
func (c *Cache) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.changed == nil {
		c.changed = make(chan struct{})
	}
	return c.changed
}

func (c *Cache) Has(d core.Digest) bool { return c.Get(d) != nil }

// Get returns the table with digest d, or nil if it is not cached.
func (c *Cache) Get(d core.Digest) *Table {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tables[d]
}

// Missing returns the encodings of those tables of m for which has returns false.
func (c *Cache) Missing(m *core.Manifest, has func(core.Digest) bool) map[core.Digest][]byte {
	missing := map[core.Digest][]byte{}
	for _, d := range m.Tables {
		if t := c.Get(d); t != nil && !has(d) {
			missing[d] = t.Encode()
		}
	}
	return missing
}
