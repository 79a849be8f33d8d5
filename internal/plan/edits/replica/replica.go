// Package replica replicates operator edits among balancers that share no store. Each balancer
// holds all edits, accepts changes, and merges its edits with those of any peer that it can reach.
//
// Of two changes to the same edit, the later one wins ([core.Stamp]: wall clock, counter, member).
// Changes to different edits are all kept. The result is the same on every balancer, regardless of
// the order and number of merges.
//
// A deleted edit leaves a tombstone, a mark without a value, so that merging does not bring it
// back. Tombstones last 30 days. After a longer partition with several balancers on each side, an
// edit that one side deleted early on can reappear.
//
// Equal revisions on two balancers imply equal edits only while the two can reach each other.
package replica

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/store"
)

const (
	// TombstoneTTL is how long tombstones are kept. A balancer that has not merged with a peer for
	// that long may hold edits whose tombstones have expired. It adopts the peer's edits, and keeps
	// only those of its own that changed after the day of its last merge.
	TombstoneTTL = 30 * 24 * time.Hour
	// MaxTombstones is the maximum number of tombstones, which take 100 bytes each. It equals
	// intent.MaxEdits. The newest are kept.
	MaxTombstones = 100_000
	// MaxAhead is how far a change's mark may be ahead of the local clock. A larger difference
	// means that one of the clocks is wrong, and the change would win over all others until that
	// time. NTP keeps clocks within a second.
	MaxAhead = 5 * time.Minute

	// keptForAbsentPeers is the number of expired tombstones that wait for the next merge.
	keptForAbsentPeers = 1000

	// day is the granularity of Edits.LastMerge, the time of the last merge, so that it is written only
	// once a day.
	day = 24 * time.Hour
)

// ErrUnusable marks a peer's edits as unusable in a way that fetching them again would not fix.
var ErrUnusable = errors.New("unusable edits")

// Subjects returns the edits that a change sets or deletes, given the edits e that result from it. They
// need new marks even if their values stay the same here, because a peer may have changed them.
func Subjects(c core.Change, e *core.Edits) []core.EditKey {
	key := func(kind string, name core.NodeID) core.EditKey {
		return core.EditKey{Kind: kind, Pool: c.On(), Name: string(name)}
	}
	switch c := c.(type) {
	case core.AddNode:
		// Adding a node that another source lists makes no edit.
		if slices.ContainsFunc(e.Pools[c.On()].Nodes, func(n core.Node) bool { return n.ID == c.Node.ID }) {
			return []core.EditKey{key("node", c.Node.ID)}
		}
	case core.RemoveNode:
		return []core.EditKey{key("node", c.Node), key("weight", c.Node), key("hold", c.Node)}
	case core.SetWeight:
		return []core.EditKey{key("weight", c.Node)}
	case core.SetHold:
		return []core.EditKey{key("hold", c.Node)}
	case core.LiftHold:
		return []core.EditKey{key("hold", c.Node)}
	case core.SetPin:
		return []core.EditKey{{Kind: "pin", Pool: c.On(), Name: store.PinName(c.Pin.Key)}}
	case core.RemovePin:
		return []core.EditKey{{Kind: "pin", Pool: c.On(), Name: store.PinName(c.Key)}}
	case core.SetHomes:
		return []core.EditKey{key("homes", "")}
	}
	return nil
}

// Mark returns next, the result of one change to prev, with new marks on the edits that differ and on
// subjects. prev may be nil. The marks carry self and now (Unix nanoseconds), and are later than all marks in
// prev even if the clock was set back.
func Mark(prev, next *core.Edits, now int64, self core.MemberID, subjects ...core.EditKey) (*core.Edits, error) {
	if prev == nil {
		prev = &core.Edits{}
	}
	d, err := store.Diff(&core.Edits{Pools: prev.Pools}, &core.Edits{Rev: 1, Pools: next.Pools})
	if err != nil {
		return nil, fmt.Errorf("timestamp edits: %w", err)
	}
	s := nextStamp(prev, now, self)
	marked := *next
	marked.LastMerge = prev.LastMerge
	marked.Stamps = make(map[core.EditKey]core.Stamp, len(prev.Stamps)+1)
	maps.Copy(marked.Stamps, prev.Stamps)
	for _, k := range subjects {
		marked.Stamps[k] = s
	}
	for _, k := range d.Gone {
		marked.Stamps[core.EditKey(k)] = s
	}
	for _, r := range d.New {
		marked.Stamps[core.EditKey(r.Key)] = s
	}
	if err := expireWithoutPeers(&marked, now); err != nil {
		return nil, fmt.Errorf("timestamp edits: %w", err)
	}
	return &marked, nil
}

// expireWithoutPeers drops the expired tombstones of a balancer that no longer merges, or never has. A balancer that had
// peers keeps the oldest tombstones, because they are the likeliest to concern edits that a returning peer still has.
func expireWithoutPeers(e *core.Edits, now int64) error {
	expired := func(wall uint64) bool { return wall+uint64(TombstoneTTL) < startOfDay(now) }
	if !expired(e.LastMerge) {
		return nil
	}
	all, err := byKey(e)
	if err != nil {
		return err
	}
	maps.DeleteFunc(all, func(_ core.EditKey, s stampedEdit) bool { return s.value != "" || !expired(s.stamp.Wall) })
	gone := slices.SortedFunc(maps.Keys(all), newestFirst(all))
	if e.LastMerge != 0 {
		gone = gone[:max(len(gone)-keptForAbsentPeers, 0)]
	}
	for _, k := range gone {
		delete(e.Stamps, k)
	}
	return nil
}

func newestFirst(edits map[core.EditKey]stampedEdit) func(a, b core.EditKey) int {
	return func(a, b core.EditKey) int {
		return cmp.Or(edits[b].stamp.Compare(edits[a].stamp), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Pool, b.Pool), cmp.Compare(a.Name, b.Name))
	}
}

// nextStamp returns a stamp later than all marks in e, using a hybrid logical clock (Kulkarni et
// al., 2014).
func nextStamp(e *core.Edits, now int64, self core.MemberID) core.Stamp {
	s := core.Stamp{Wall: uint64(max(now, 0)), By: self}
	for _, seen := range e.Stamps {
		if seen.Wall > s.Wall || (seen.Wall == s.Wall && seen.Count >= s.Count) {
			s.Wall = seen.Wall
			s.Count = seen.Count + 1
		}
	}
	return s
}

// Mend returns e with new marks in place of those that are more than [MaxAhead] ahead of the clock,
// because peers would reject e until that time. Operators run it after correcting a clock. If it
// runs on a machine whose clock is behind, the affected changes would lose conflicts.
func Mend(e *core.Edits, now int64, self core.MemberID) *core.Edits {
	right := *e
	right.Stamps = maps.Clone(e.Stamps)
	maps.DeleteFunc(right.Stamps, func(_ core.EditKey, s core.Stamp) bool { return tooFarAhead(s.Wall, now) })
	if len(right.Stamps) == len(e.Stamps) && !tooFarAhead(e.LastMerge, now) {
		return e
	}
	right.Rev++
	right.LastMerge = min(e.LastMerge, startOfDay(now))
	s := nextStamp(&right, now, self)
	for k := range e.Stamps {
		if _, ok := right.Stamps[k]; !ok {
			right.Stamps[k] = s
		}
	}
	return &right
}

func tooFarAhead(wall uint64, now int64) bool { return wall > uint64(max(now, 0))+uint64(MaxAhead) }

func startOfDay(now int64) uint64 { return uint64(max(now, 0)) / uint64(day) * uint64(day) }

// stampedEdit is one edit with the stamp of its last change. Unmarked edits, made before the
// balancer had peers, have the zero stamp and lose to any change.
type stampedEdit struct {
	stamp core.Stamp
	value string // the record's value; empty for a tombstone
}

// compare orders two versions of one edit. Equal stamps with different values indicate corruption;
// they are ordered too, so that all balancers converge on the same value.
func compare(a, b stampedEdit) int {
	return cmp.Or(a.stamp.Compare(b.stamp), cmp.Compare(a.value, b.value))
}

// byKey splits e into single edits, tombstones included.
func byKey(e *core.Edits) (map[core.EditKey]stampedEdit, error) {
	records, err := store.Encode(&core.Edits{Pools: e.Pools})
	if err != nil {
		return nil, err
	}
	all := make(map[core.EditKey]stampedEdit, max(len(records), len(e.Stamps)))
	for k, s := range e.Stamps {
		if s != (core.Stamp{}) {
			all[k] = stampedEdit{stamp: s}
		}
	}
	for _, r := range records {
		k := core.EditKey(r.Key)
		all[k] = stampedEdit{all[k].stamp, r.Value}
	}
	return all, nil
}

// Merge merges the edits of two balancers at now (Unix nanoseconds). Both sides compute the same
// result, including the revision. It returns mine itself if theirs adds nothing, except on the
// first merge of a day, when LastMerge advances. If anything changed, the result has a higher revision
// than mine. theirs is rejected as a whole if any mark is too far ahead.
func Merge(mine, theirs *core.Edits, now int64) (*core.Edits, error) {
	if err := checkClock(theirs, now); err != nil {
		return nil, err
	}
	a, err := byKey(mine)
	if err != nil {
		return nil, fmt.Errorf("merge edits: %w", err)
	}
	b, err := byKey(theirs)
	if err != nil {
		return nil, fmt.Errorf("merge edits of another balancer: %w", err)
	}
	merged := map[core.EditKey]stampedEdit{}
	for _, side := range []map[core.EditKey]stampedEdit{dropStale(a, mine.LastMerge, theirs.LastMerge), dropStale(b, theirs.LastMerge, mine.LastMerge)} {
		for k, e := range side {
			if was, ok := merged[k]; !ok || compare(e, was) > 0 {
				merged[k] = e
			}
		}
	}
	lastMerge := max(mine.LastMerge, theirs.LastMerge, startOfDay(now))
	dropTombstones(merged, lastMerge)
	asMine := lastMerge == mine.LastMerge && maps.Equal(merged, a)
	asTheirs := lastMerge == theirs.LastMerge && maps.Equal(merged, b)
	rev := revision(mine.Rev, theirs.Rev, asMine, asTheirs)
	if asMine && rev == mine.Rev {
		return mine, nil
	}
	return toEdits(merged, rev, lastMerge)
}

// dropStale drops the old edits of a side that has been out of contact for so long that the other
// side may have expired their tombstones. The limit is a day less than TombstoneTTL, because clocks
// differ. Edits changed after the side's last merge are kept, because the other side cannot have
// seen them. A side that has never merged has only its own edits, and keeps them all.
func dropStale(edits map[core.EditKey]stampedEdit, lastMerge, othersLastMerge uint64) map[core.EditKey]stampedEdit {
	if lastMerge == 0 || othersLastMerge < lastMerge+uint64(TombstoneTTL-day) {
		return edits
	}
	edits = maps.Clone(edits)
	maps.DeleteFunc(edits, func(_ core.EditKey, e stampedEdit) bool { return e.stamp.Wall < lastMerge+uint64(day) })
	return edits
}

// dropTombstones drops expired tombstones, and the oldest ones if there are too many. Age is
// measured against lastMerge, which is part of the edits and so equal on both balancers. With local
// clocks, one balancer would drop a tombstone and get it back in every merge for as long as the
// clocks differ.
func dropTombstones(edits map[core.EditKey]stampedEdit, lastMerge uint64) {
	var gone []core.EditKey
	for k, e := range edits {
		switch {
		case e.value != "":
		case e.stamp.Wall+uint64(TombstoneTTL) < lastMerge:
			delete(edits, k)
		default:
			gone = append(gone, k)
		}
	}
	if len(gone) <= MaxTombstones {
		return
	}
	slices.SortFunc(gone, newestFirst(edits))
	for _, k := range gone[MaxTombstones:] {
		delete(edits, k)
	}
}

// revision returns the revision of merged edits. Both sides get the same revision, and it increases
// on any side whose edits change.
func revision(mine, theirs uint64, asMine, asTheirs bool) uint64 {
	switch {
	case asMine && (asTheirs || mine > theirs):
		return max(mine, theirs)
	case asTheirs && theirs > mine:
		return theirs
	}
	return max(mine, theirs) + 1
}

// Union returns first with those edits of second whose subjects first lacks. It ignores their marks.
func Union(first, second *core.Edits) (*core.Edits, error) {
	all, err := byKey(&core.Edits{Pools: second.Pools})
	if err != nil {
		return nil, err
	}
	own, err := byKey(&core.Edits{Pools: first.Pools})
	if err != nil {
		return nil, err
	}
	maps.Copy(all, own)
	return toEdits(all, first.Rev, 0)
}

func toEdits(edits map[core.EditKey]stampedEdit, rev, lastMerge uint64) (*core.Edits, error) {
	records := make([]store.Record, 0, len(edits))
	marks := make(map[core.EditKey]core.Stamp, len(edits))
	for k, e := range edits {
		if e.value != "" {
			records = append(records, store.Record{Key: store.Key(k), Value: e.value})
		}
		if e.stamp != (core.Stamp{}) {
			marks[k] = e.stamp
		}
	}
	e, err := store.Decode("merged edits", rev, records)
	if err != nil {
		return nil, err
	}
	e.Stamps = marks
	e.LastMerge = lastMerge
	return e, nil
}

// checkClock returns an error if a change is marked too far in the future. The error names the
// member that made the change.
func checkClock(e *core.Edits, now int64) error {
	last := core.Stamp{Wall: e.LastMerge}
	for _, s := range e.Stamps {
		if s.Compare(last) > 0 {
			last = s
		}
	}
	if !tooFarAhead(last.Wall, now) {
		return nil
	}
	return fmt.Errorf("merge edits: a peer's edits have the timestamp %s, from %q, which is more than %v ahead of this machine's clock: "+
		"correct the wrong clock and, if it was the peer's, run 'roost store mend' there; until then all of the peer's edits are ignored", time.Unix(0, int64(min(last.Wall, 1<<63-1))).UTC().Format(time.RFC3339), last.By, MaxAhead)
}
