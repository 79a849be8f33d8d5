package etcdstore

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"roost/internal/core"
	"roost/internal/store"
)

// tablePart is the number of table bytes per key; etcd limits requests to 1.5 MiB. It must never
// change, so that a table written twice has the same parts.
const tablePart = 1 << 20

func digestName(digest core.Digest) string { return hex.EncodeToString(digest[:]) }

// tableKey returns the prefix of the keys of a table's parts.
func tableKey(digest core.Digest) string { return keyTables + digestName(digest) + "/" }

func (d *database) manifest(now *view) (*core.Manifest, error) {
	text := now.value(keyManifest)
	if text == "" {
		return nil, nil
	}
	return store.DecodeManifest(d.name, []byte(text))
}

func (d *database) Published(ctx context.Context, have func(core.Digest) bool) (m *core.Manifest, tables map[core.Digest][]byte, err error) {
	err = d.track(ctx, func(ctx context.Context) error {
		return d.readConsistent(ctx, "load tables", []string{keyManifest}, func(now *view) (err error) {
			if m, err = d.manifest(now); err == nil && m != nil {
				tables, err = d.tables(ctx, m, now.rev, have)
			}
			return err
		})
	})
	if err != nil {
		return nil, nil, err
	}
	return m, tables, nil
}

// tables reads, at etcd revision rev, the tables of m that the caller does not have.
func (d *database) tables(ctx context.Context, m *core.Manifest, rev int64, have func(core.Digest) bool) (map[core.Digest][]byte, error) {
	const doing = "load tables"
	var wanted []core.Digest
	for _, digest := range m.Tables {
		if !have(digest) {
			wanted = append(wanted, digest)
		}
	}
	tables := map[core.Digest][]byte{}
	for digests := range slices.Chunk(wanted, listed) {
		// Get the first part of several tables at once. Few tables have more.
		var txn transaction
		for _, digest := range digests {
			first := rangeOf(d.prefix + tableKey(digest))
			first.Revision = rev
			first.Limit = 1
			txn.Then = append(txn.Then, operation{Range: first})
		}
		found, err := d.ranges(ctx, doing, txn)
		if err != nil {
			return nil, err
		}
		for i, digest := range digests {
			parts := found.Responses[i].Range.KVs
			if found.Responses[i].Range.More {
				if parts, err = d.list(ctx, doing, tableKey(digest), rev); err != nil {
					return nil, err
				}
			}
			if len(parts) == 0 {
				return nil, d.corrupt(tableKey(digest), errors.New("key is missing"))
			}
			encoded := []byte{}
			for _, kv := range parts {
				encoded = append(encoded, kv.Value...)
			}
			tables[digest] = encoded
		}
	}
	return tables, nil
}

func (d *database) Publish(ctx context.Context, l store.Lease, m *core.Manifest, tables map[core.Digest][]byte) error {
	const doing = "publish tables"
	return d.track(ctx, func(ctx context.Context) error {
		rev, err := d.update(ctx, doing, []string{keyLast, keyManifest}, func(now *view) ([]change, error) {
			last, err := d.lastLease(now)
			if err != nil {
				return nil, err
			}
			before, err := d.manifest(now)
			if err != nil {
				return nil, err
			}
			p, err := store.Publishing(d.name, last, l, before, m, tables)
			if err != nil || p.Manifest == nil {
				return nil, err
			}
			if err := d.putTables(ctx, doing, p.New, tables); err != nil {
				return nil, err
			}
			return []change{{key: keyManifest, value: string(p.Manifest)}, {key: keyEpoch, value: store.EncodeEpoch(m.Epoch)}}, nil
		})
		if err == nil && rev > 0 {
			named := map[string]bool{}
			for _, digest := range m.Tables {
				named[digestName(digest)] = true
			}
			d.dropParts(ctx, keyTables, named, rev)
		}
		return err
	})
}

// putTables writes the parts of the tables with the given digests. Small parts share a request,
// because each request waits for etcd's disk.
func (d *database) putTables(ctx context.Context, doing string, digests []core.Digest, tables map[core.Digest][]byte) error {
	var batches []transaction
	size := 0 // of the values in the last batch
	for _, digest := range digests {
		for part, rest := 0, tables[digest]; part == 0 || len(rest) > 0; part++ {
			n := min(len(rest), tablePart)
			if len(batches) == 0 || len(batches[len(batches)-1].Then) == partBatch || size+n > tablePart {
				batches = append(batches, transaction{})
				size = 0
			}
			last := &batches[len(batches)-1]
			last.Then = append(last.Then, operation{Put: &keyPut{Key: fmt.Appendf(nil, "%s%s%06d", d.prefix, tableKey(digest), part), Value: rest[:n]}})
			size = size + n
			rest = rest[n:]
		}
	}
	for _, txn := range batches {
		if err := d.call(ctx, doing, func(ctx context.Context) error { return d.client.request(ctx, "kv/txn", txn, &struct{}{}) }); err != nil {
			return err
		}
	}
	return nil
}
