package peers

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"roost/internal/cluster/messages"
	"roost/internal/core"
	"roost/internal/plan/catchup"
	"roost/internal/plan/control"
	"roost/internal/plan/tables/place"
)

// fetchTables gets the manifest in effect on a peer, with the tables that are not in effect here.
func (p *Peers) fetchTables(ctx context.Context, f catchup.Fetch) error {
	e, err := p.collectTables(ctx, f.From)
	if err != nil {
		return err
	}
	return p.control.Handle(ctx, e)
}

// collectTables repeats the request until it has all tables of the peer's latest manifest.
func (p *Peers) collectTables(ctx context.Context, from core.MemberID) (e control.ManifestReceived, err error) {
	have := map[core.PoolID]core.Digest{}
	if m := p.o.Tables.InForce(); m != nil {
		maps.Copy(have, m.Tables)
	}
	for requests := 1; ; requests++ {
		body, err := p.ask(ctx, from, messages.Question{Tables: &messages.Tables{Have: have}})
		if err != nil {
			return e, err
		}
		a, err := messages.DecodeAnswer(body)
		if err != nil {
			return e, err
		}
		missing := missingPools(a.Manifest, have)
		if len(a.Tables) > len(missing) || (len(a.Tables) < len(missing) && requests >= len(a.Manifest.Tables)) {
			return e, fmt.Errorf("peer sent %d tables, expected %d", len(a.Tables), len(missing))
		}
		for i, sent := range a.Tables {
			t, err := p.decode(sent, have[missing[i]], e.Tables)
			if err != nil {
				return e, fmt.Errorf("read the table of pool %q: %w", missing[i], err)
			}
			e.Tables = slices.DeleteFunc(e.Tables, func(old *core.Table) bool { return old.Pool == t.Pool })
			e.Tables = append(e.Tables, t)
			have[missing[i]] = t.Digest
		}
		if len(a.Tables) == len(missing) {
			e.Manifest = a.Manifest
			e.Tables = slices.DeleteFunc(e.Tables, func(t *core.Table) bool { return a.Manifest.Tables[t.Pool] == core.Digest{} })
			return e, nil
		}
	}
}

// decode decodes a table that was sent either in full or as a delta against the table with digest
// have, which is cached or was just fetched.
func (p *Peers) decode(sent messages.EncodedTable, have core.Digest, fetched []*core.Table) (*core.Table, error) {
	if !sent.Delta {
		return place.Decode(sent.Bytes)
	}
	if i := slices.IndexFunc(fetched, func(t *core.Table) bool { return t.Digest == have }); i >= 0 {
		return place.Patch(fetched[i], sent.Bytes)
	}
	old := p.o.Tables.Get(have)
	if old == nil {
		return nil, errors.New("base table of the delta is no longer cached")
	}
	return place.Patch(old.Table, sent.Bytes)
}

// missingPools returns the sorted IDs of the pools in m whose tables are not in have.
func missingPools(m *core.Manifest, have map[core.PoolID]core.Digest) (ids []core.PoolID) {
	for _, id := range slices.Sorted(maps.Keys(m.Tables)) {
		if have[id] != m.Tables[id] {
			ids = append(ids, id)
		}
	}
	return ids
}

// answerTables encodes the current manifest and its tables that are not in have. It uses a delta if
// the requester's version of a table is still cached. It stops at the first table that would take
// the response beyond limit bytes.
func (p *Peers) answerTables(have map[core.PoolID]core.Digest, limit int) ([]byte, error) {
	m := p.o.Tables.InForce()
	if m == nil {
		return nil, errors.New("no tables are installed yet")
	}
	body, err := messages.Answer{Manifest: m}.Encode()
	if err != nil {
		return nil, err
	}
	for i, id := range missingPools(m, have) {
		t := p.o.Tables.Get(m.Tables[id])
		if t == nil {
			return nil, errors.New("the tables have just changed: try again")
		}
		size := len(body)
		// Patch rejects a delta if the number of slots has changed.
		if old := p.o.Tables.Get(have[id]); old != nil && old.Table.SlotBits == t.Table.SlotBits {
			body = messages.EncodedTable{Delta: true, Bytes: place.Delta(old.Table, t.Table)}.Append(body)
		} else {
			body = messages.EncodedTable{Bytes: t.Encode()}.Append(body)
		}
		if i > 0 && len(body) > limit {
			return body[:size], nil
		}
	}
	return body, nil
}
