package store

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"roost"
)

// maxTerm bounds what a bidder may have seen: terms rise by one from there, and databases count up to 2^63.
const maxTerm = 1 << 62

// Check reports whether any store can grant a bid. store is its name, for errors.
func (b Bid) Check(store string) error {
	switch {
	case b.By == (roost.Incarnation{}) || b.For <= 0:
		return fmt.Errorf("%s: lead: a bid needs an incarnation and a time, not %s and %v", store, b.By, b.For)
	case b.Above > maxTerm:
		return fmt.Errorf("%s: lead: no term above %d can be stored: raise the era", store, b.Above)
	}
	return nil
}

// Grant decides about a bid, the same way for every adapter. last is the last lease that the store gave, without a holder once it
// was given back; free says that its time is over by the store's clock. A holder that has seen a higher term than its own,
// as after a backup was restored, gets a new one.
func (b Bid) Grant(store string, last Lease, free bool) (Lease, error) {
	switch {
	case last.Holder == b.By && last.Term >= b.Above:
		return last, nil
	case last.Holder != b.By && last.Holder != (roost.Incarnation{}) && !free:
		return Lease{}, &Error{Held, store, fmt.Errorf("%s leads in term %d", last.Holder, last.Term)}
	}
	return Lease{b.By, max(last.Term, b.Above) + 1}, nil
}

// Publication is what a store does to put a manifest in force.
type Publication struct {
	Manifest []byte         // encoded; nil: it is in force already, and there is nothing to do
	Gone     []roost.Digest // tables to be dropped
	New      []roost.Digest // tables to be put, of those that were given
}

// Publishing decides about a call of [Store.Publish], the same way for every adapter. last is the last lease that the store gave,
// before the manifest in force, nil for none. store is its name, for errors.
func Publishing(store string, last, l Lease, before, m *roost.Manifest, tables map[roost.Digest][]byte) (Publication, error) {
	var p Publication
	encoded, err := EncodeManifest(m)
	if err != nil {
		return p, fmt.Errorf("%s: %w", store, err)
	}
	if l != last || l.Holder == (roost.Incarnation{}) && l.Term > 0 { // the latter: it was given back
		return p, &Error{Fenced, store, fmt.Errorf("publish table version %s by the lease of %s in term %d: the last one is that of %s in term %d",
			m.Epoch, l.Holder, l.Term, last.Holder, last.Term)}
	}
	had := map[roost.Digest]bool{}
	if before != nil {
		if order := m.Epoch.Compare(before.Epoch); order == 0 {
			if now, err := EncodeManifest(before); err != nil || string(now) != string(encoded) {
				return p, &Error{Conflict, store, errors.Join(fmt.Errorf("publish table version %s: another manifest of that version is in force", m.Epoch), err)}
			}
			return p, nil
		} else if order < 0 {
			return p, &Error{Conflict, store, fmt.Errorf("publish table version %s: %s is in force", m.Epoch, before.Epoch)}
		}
		for _, d := range before.Tables {
			had[d] = true
		}
	}
	want := map[roost.Digest]bool{}
	for pool, d := range m.Tables {
		if _, given := tables[d]; given && !had[d] && !want[d] {
			p.New = append(p.New, d)
		} else if !given && !had[d] {
			return Publication{}, &Error{Conflict, store, fmt.Errorf("publish table version %s: the table %s of pool %q is neither there nor given", m.Epoch, d, pool)}
		}
		want[d] = true
	}
	maps.DeleteFunc(had, func(d roost.Digest, _ bool) bool { return want[d] })
	p.Gone, p.Manifest = slices.Collect(maps.Keys(had)), encoded
	return p, nil
}
