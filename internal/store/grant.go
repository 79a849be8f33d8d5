package store

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"roost/internal/core"
)

// maxTerm is the maximum for LeaseRequest.SeenTerm. Terms increase by one from there, and database integers end
// at 2^63.
const maxTerm = 1 << 62

// Check returns an error if no store could grant the request. store is the store's name, for errors.
func (b LeaseRequest) Check(store string) error {
	switch {
	case b.By == (core.Incarnation{}) || b.TTL <= 0:
		return fmt.Errorf("%s: acquire lease: a bid needs an incarnation and a duration, not %s and %v", store, b.By, b.TTL)
	case b.SeenTerm > maxTerm:
		return fmt.Errorf("%s: acquire lease: no term above %d can be stored: raise the era", store, b.SeenTerm)
	}
	return nil
}

// Grant returns the lease for a request, or an error of kind [Held]. All store implementations use it.
// last is the most recently granted lease, with no holder if it was released. free is true if last
// has expired by the store's clock. A holder that has seen a higher term than its own, for example
// after a backup was restored, gets a new term.
func (b LeaseRequest) Grant(store string, last Lease, free bool) (Lease, error) {
	switch {
	case last.Holder == b.By && last.Term >= b.SeenTerm:
		return last, nil
	case last.Holder != b.By && last.Holder != (core.Incarnation{}) && !free:
		return Lease{}, &Error{Held, store, fmt.Errorf("%s leads in term %d", last.Holder, last.Term)}
	}
	return Lease{b.By, max(last.Term, b.SeenTerm) + 1}, nil
}

// Publication lists the writes that a store must make to publish a manifest.
type Publication struct {
	Manifest []byte        // encoded manifest; nil if it is already in effect
	Gone     []core.Digest // tables to delete
	New      []core.Digest // tables to write, a subset of those supplied
}

// Publishing validates a call of [Store.Publish] and returns the writes to make. All store
// implementations use it. last is the most recently granted lease. before is the manifest in
// effect, or nil if there is none. store is the store's name, for errors.
func Publishing(store string, last, l Lease, before, m *core.Manifest, tables map[core.Digest][]byte) (Publication, error) {
	var p Publication
	encoded, err := EncodeManifest(m)
	if err != nil {
		return p, fmt.Errorf("%s: %w", store, err)
	}
	if l != last || (l.Holder == (core.Incarnation{}) && l.Term > 0) { // the latter is a released lease
		return p, &Error{Fenced, store, fmt.Errorf("publish table version %s with the lease of %s in term %d: the latest lease belongs to %s in term %d",
			m.Epoch, l.Holder, l.Term, last.Holder, last.Term)}
	}
	had := map[core.Digest]bool{}
	if before != nil {
		if order := m.Epoch.Compare(before.Epoch); order == 0 {
			if now, err := EncodeManifest(before); err != nil || string(now) != string(encoded) {
				return p, &Error{Conflict, store, errors.Join(fmt.Errorf("publish table version %s: a different manifest with that version is already published", m.Epoch), err)}
			}
			return p, nil
		} else if order < 0 {
			return p, &Error{Conflict, store, fmt.Errorf("publish table version %s: version %s is already published", m.Epoch, before.Epoch)}
		}
		for _, d := range before.Tables {
			had[d] = true
		}
	}
	want := map[core.Digest]bool{}
	for pool, d := range m.Tables {
		if _, given := tables[d]; given && !had[d] && !want[d] {
			p.New = append(p.New, d)
		} else if !given && !had[d] {
			return Publication{}, &Error{Conflict, store, fmt.Errorf("publish table version %s: the table %s of pool %q is neither stored nor supplied", m.Epoch, d, pool)}
		}
		want[d] = true
	}
	maps.DeleteFunc(had, func(d core.Digest, _ bool) bool { return want[d] })
	p.Gone = slices.Collect(maps.Keys(had))
	p.Manifest = encoded
	return p, nil
}
