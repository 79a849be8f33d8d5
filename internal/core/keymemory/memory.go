// Package keymemory remembers the node that each key of a pool last went to, for pools with the
// setting remember, and keeps these choices equal on all balancers.
//
// Package pick reads and writes a [Memory] on the request path, without locks. A
// [Sharer] sends the changed entries to the other balancers.
//
// The feature has three layers. Package keytable is the hash table, this package has the rules, and
// cluster/keysync does the I/O: gossip, and the files for the next start.
package keymemory

import (
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory/keytable"
	"roost/internal/core/mono"
)

// Memory gives access to the choices of one pool. It is safe for concurrent use.
type Memory struct {
	table  *keytable.Table
	life   keytable.Lifetime
	pool   core.PoolID
	roster []core.RosterNode
}

// Configure gives a pool a memory if lifetime is positive, and otherwise removes it. In a cluster, a
// new memory places keys by the table until a [Sharer] has the choices of all other balancers.
func Configure(live *core.PoolLive, lifetime time.Duration, inCluster bool, now mono.Time) {
	switch has := live.Choices.Load() != nil; {
	case lifetime <= 0:
		live.Choices.Store(nil)
		live.LackedChoices.Store(true)
	case !has:
		table := &keytable.Table{Created: now}
		if live.LackedChoices.Load() {
			table.PlacesFrom.Store(now.Add(lifetime))
		}
		table.ByTable.Store(inCluster)
		live.Choices.Store(table)
	}
}

// Limit lets the memories of pools grow until they take the given bytes together. Each may always grow
// to about 200,000 keys. Call it again when the pools have changed.
func Limit(pools []core.PoolView, bytes int64) {
	budget := new(atomic.Int64)
	budget.Store(bytes)
	for i := range pools {
		if m, ok := Of(&pools[i]); ok {
			m.table.SetBudget(budget)
		}
	}
}

// KeepIdleSessions is how long the node of an idle session is remembered if there is room. A session
// may outlast the pause of a night, and would be lost on any other node.
const KeepIdleSessions = 24 * time.Hour

// Of returns the memory of a pool. ok is false if the pool does not remember keys.
func Of(p *core.PoolView) (_ Memory, ok bool) {
	if p.Settings.Remember <= 0 || p.Live == nil {
		return Memory{}, false
	}
	table := p.Live.Choices.Load()
	life := keytable.Lifetime{Active: p.Settings.Remember, Kept: p.Settings.Remember, Sessions: p.KeepsSessions()}
	if life.Sessions {
		life.Kept = max(life.Kept, KeepIdleSessions)
	}
	return Memory{table, life, p.ID, p.Table.Roster}, table != nil
}

// Pool returns the ID of the memory's pool.
func (m Memory) Pool() core.PoolID { return m.pool }

// CopyKey gives another pool a small memory that treats the key k as m does.
func (m Memory) CopyKey(to *core.PoolLive, k core.KeyHash) {
	to.Choices.Store(m.table.CopyKey(uint64(k)))
}

// SetByTable sets whether new keys go to their home in the table instead of the least busy node.
func (m Memory) SetByTable(on bool) { m.table.ByTable.Store(on) }

// ByTable reports whether new keys go to their home in the table instead of the least busy node, because another
// balancer may have made choices that this balancer lacks.
func (m Memory) ByTable() bool { return m.table.ByTable.Load() }

// Choice describes what a Memory holds about a key.
type Choice struct {
	Node  core.NodeRef  // NoNode if the key is unknown, or if its node has left the table
	Age   time.Duration // since the key's last request; valid if Found is set
	Size  int64         // of the last request's body, rounded down to KiB
	Found bool
	// Issued is set for a session whose key a node has issued, as opposed to one that a client has chosen.
	Issued bool
	// Free is set if the key is certainly new, and the memory has room for it. Any node may then be
	// chosen. Other keys without a node must go by the table, as they do on all balancers.
	Free bool
}

// Get looks up a key.
func (m Memory) Get(k core.KeyHash, now mono.Time) Choice {
	r := m.table.Get(uint64(k), m.life, now)
	if !r.Found {
		return Choice{Node: core.NoNode, Free: r.Free}
	}
	return Choice{Node: m.findNode(r.Node), Age: r.Age, Size: r.Size, Found: true, Issued: r.Issued}
}

// Idle reports whether the key of c has certainly not been used for the pool's Remember.
func (m Memory) Idle(c Choice, now mono.Time) bool {
	if c.Found {
		return c.Age >= m.life.Active && !m.ByTable()
	}
	return c.Free && now.Sub(m.table.Created) >= m.life.Active
}

// Describe adds the state of the memory to the status of its pool.
func (m Memory) Describe(p *core.PoolStatus, now mono.Time, offset mono.Offset) {
	if at := m.table.FullAt.Load(); at != 0 && now.Sub(at) < m.life.Active {
		p.MemoryFull = new(offset.UTC(at))
	}
	var sessions map[uint32]int // counted only if needed, because that reads the whole table
	for i := range p.Nodes {
		if n := &p.Nodes[i]; m.KeepsSessions() && n.AdminState == core.AdminDraining.String() {
			if sessions == nil {
				sessions = m.table.Count(m.life.Active, now)
			}
			n.Sessions = int32(sessions[tagOf(n.ID)])
		}
	}
}

// Count returns the number of keys that each node has had lately. It reads the whole memory.
func (m Memory) Count(within time.Duration, now mono.Time) map[core.NodeID]int {
	byTag := m.table.Count(min(within, m.life.Active), now)
	counts := make(map[core.NodeID]int, len(m.roster))
	for i := range m.roster {
		counts[m.roster[i].ID] = byTag[tagOf(m.roster[i].ID)]
	}
	return counts
}

// KeepsSessions reports whether the keys are sessions.
func (m Memory) KeepsSessions() bool { return m.life.Sessions }

// Put records that a request with a body of size bytes went to a node. It returns how many of those
// bytes are new to the node. For an unknown session, the node is only a guess, which yields to a node
// that another balancer has learned. A known session moves, on all balancers.
func (m Memory) Put(k core.KeyHash, ref core.NodeRef, size int64, now mono.Time) (newBytes int64) {
	return m.table.Put(uint64(k), m.node(ref), size, m.life, now)
}

// Learn records that a node has issued the key of a session. It never moves a known key, and reports
// whether the key belongs to another node.
func (m Memory) Learn(k core.KeyHash, ref core.NodeRef, now mono.Time) (conflict bool) {
	return m.table.Learn(uint64(k), m.node(ref), m.life, now)
}

// Offer records a new value of Roost's own cookie, so that a drain counts its session. Values that no
// client returns do not make the memory grow.
func (m Memory) Offer(k core.KeyHash, ref core.NodeRef, now mono.Time) {
	m.table.Offer(uint64(k), m.node(ref), m.life, now)
}

// Replaced records that a client has received a new key in place of k. The key keeps its node, but a
// full memory evicts it first. A later Put or Learn of k removes this mark.
func (m Memory) Replaced(k core.KeyHash, now mono.Time) { m.table.Replaced(uint64(k), m.life, now) }

func (m Memory) node(ref core.NodeRef) keytable.Node {
	return keytable.Node{Tag: tagOf(m.roster[ref].ID), Hint: uint8(ref % keytable.Hints)}
}

// Unbind records that a key has no node. An entry remains, so that other balancers receive the change.
func (m Memory) Unbind(k core.KeyHash, now mono.Time) {
	m.table.Put(uint64(k), keytable.Node{Tag: tagOf("")}, 0, m.life, now)
}

func (m Memory) findNode(n keytable.Node) core.NodeRef {
	roster := m.roster
	for ref := int(n.Hint); ref < len(roster); ref += keytable.Hints {
		if tagOf(roster[ref].ID) == n.Tag {
			return core.NodeRef(ref)
		}
	}
	for ref := range roster {
		if tagOf(roster[ref].ID) == n.Tag {
			return core.NodeRef(ref)
		}
	}
	return core.NoNode
}

// tagOf returns the FNV-1a hash of a node's name. Unlike a NodeRef, it is the same in all tables.
func tagOf(id core.NodeID) uint32 {
	tag := uint32(2166136261)
	for i := range len(id) {
		tag = (tag ^ uint32(id[i])) * 16777619
	}
	return tag
}
