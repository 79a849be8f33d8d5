// Package membership records which balancers belong to a cluster. A balancer counts from when any other has seen it, until
// it leaves or an operator forgets it. Time ends nothing, because a balancer that is cut off may serve clients for ever.
// The list of voters is a separate matter, and drops a missing balancer after some minutes.
//
// Each balancer saves its [Entries], publishes them, and merges those of the others. The later entry of a name wins. An
// entry is always later than the one that it replaces, so clocks only order events that were concurrent.
package membership

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
)

const (
	// maxMissing limits the entries of unreachable balancers that count. Those that were seen first are dropped.
	maxMissing = 128
	// maxGone limits the entries of balancers that no longer count. Without its entry, such a balancer counts again if
	// a peer returns that has missed its departure.
	maxGone = 256
)

// Departure is the reason why a balancer no longer counts.
type Departure string

const (
	Left      Departure = "left"
	Forgotten Departure = "forgotten"
)

// Entry is the latest event of one balancer.
type Entry struct {
	At      int64            `json:"at"`               // in Unix milliseconds; 0 if only the name is known
	Process core.Incarnation `json:"process,omitzero"` // the last one that was seen
	Gone    Departure        `json:"gone,omitempty"`   // "" while the balancer counts
}

// Entries has the entries by the balancers' names.
type Entries map[core.MemberID]Entry

// Record is one balancer's copy of the entries. It is not safe for concurrent use.
type Record struct {
	self      core.Member
	entries   Entries
	reachable map[core.MemberID]core.Incarnation
}

// New returns a Record without entries.
func New(self core.Member) *Record { return &Record{self: self, entries: Entries{}} }

// Entries returns a copy of the entries.
func (r *Record) Entries() Entries { return maps.Clone(r.entries) }

// Counted returns the other balancers that count, sorted.
func (r *Record) Counted() (ids []core.MemberID) {
	for id, e := range r.entries {
		if e.Gone == "" && id != r.self.ID {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// SetReachable records the other balancers that are reachable now. A forgotten balancer that returns counts again.
func (r *Record) SetReachable(now time.Time, balancers []core.Member) {
	before := r.reachable
	r.reachable = map[core.MemberID]core.Incarnation{}
	for _, m := range balancers {
		if m.ID != m.ID.Name() {
			continue // peers disagree on the ID of a process with a duplicate name
		}
		r.reachable[m.ID] = m.Incarnation
		if process, wasReachable := before[m.ID]; !wasReachable || process != m.Incarnation {
			r.see(now, m)
		}
	}
	r.trim()
}

// Mention adds balancers of which only the names are known, such as the voters of a manifest. It changes no entry.
func (r *Record) Mention(ids []core.MemberID) {
	for _, id := range ids {
		if _, isKnown := r.entries[id]; !isKnown && id != "" {
			r.entries[id] = Entry{}
		}
	}
	r.trim()
}

// Leave records that a process has announced that it will not return. The announcement may be older than a later
// process of that name, which then still counts.
func (r *Record) Leave(now time.Time, m core.Member) {
	switch e := r.entries[m.ID]; {
	case r.hasLeft(m):
	case e.Process == m.Incarnation, r.reachable[m.ID] == m.Incarnation:
		r.replace(now, m.ID, m.Incarnation, Left)
	case e.At == 0:
		r.entries[m.ID] = Entry{At: 1, Process: m.Incarnation, Gone: Left} // any peer's sighting of a later process wins
	}
	r.trim()
}

// Forget records that an operator has removed a balancer.
func (r *Record) Forget(now time.Time, id core.MemberID) {
	if e, isKnown := r.entries[id]; isKnown && e.Gone == "" {
		r.replace(now, id, e.Process, Forgotten)
		r.trim()
	}
}

// Merge adds the entries of a peer, or those that an earlier process has saved.
func (r *Record) Merge(now time.Time, theirs Entries) {
	for id, e := range theirs {
		if own, isKnown := r.entries[id]; isKnown {
			e = later(own, e)
		}
		r.entries[id] = e
	}
	if r.entries[r.self.ID].Gone != "" {
		r.see(now, r.self) // peers that have reached this balancer all along would not correct the entry
	}
	r.trim()
}

func later(a, b Entry) Entry {
	if a.Process == b.Process && (a.Gone == Left || b.Gone == Left) { // a process that drains can still be seen
		return Entry{At: max(a.At, b.At), Process: a.Process, Gone: Left}
	}
	if cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(b.Gone, a.Gone), bytes.Compare(a.Process[:], b.Process[:])) > 0 {
		return a
	}
	return b
}

func (r *Record) hasLeft(m core.Member) bool {
	e := r.entries[m.ID]
	return e.Gone == Left && e.Process == m.Incarnation
}

func (r *Record) see(now time.Time, m core.Member) {
	if !r.hasLeft(m) {
		r.replace(now, m.ID, m.Incarnation, "")
	}
}

func (r *Record) replace(now time.Time, id core.MemberID, process core.Incarnation, gone Departure) {
	r.entries[id] = Entry{At: max(now.UnixMilli(), r.entries[id].At+1), Process: process, Gone: gone}
}

// trim enforces maxMissing and maxGone.
func (r *Record) trim() {
	var missing, gone []core.MemberID
	for id, e := range r.entries {
		_, isReachable := r.reachable[id]
		switch {
		case e.Gone != "":
			gone = append(gone, id)
		case !isReachable && id != r.self.ID:
			missing = append(missing, id)
		}
	}
	r.keepLatest(missing, maxMissing)
	r.keepLatest(gone, maxGone)
}

func (r *Record) keepLatest(ids []core.MemberID, limit int) {
	if len(ids) <= limit {
		return
	}
	slices.SortFunc(ids, func(a, b core.MemberID) int {
		return cmp.Or(cmp.Compare(r.entries[b].At, r.entries[a].At), cmp.Compare(a, b))
	})
	for _, id := range ids[limit:] {
		delete(r.entries, id)
	}
}
