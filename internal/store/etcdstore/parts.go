package etcdstore

import (
	"context"
	"slices"
	"strings"
)

// Large values are stored in parts: the index references the pages of edits, and the manifest
// references the tables. A part is written before it is referenced, and deleted when it no longer
// is. Two rules ensure that a referenced part is never deleted:
//
//  1. A writer reads the current index or manifest at etcd revision a, writes the parts that it
//     does not reference (at b > a), and commits only if no other writer has committed since a.
//  2. A writer that committed at revision c deletes the parts that it does not reference and that
//     were written before c.
//
// A part that becomes referenced later was therefore written after c, or else its writer fails.
// This is why unreferenced parts are always written, even if they already exist.

// partBatch is the number of parts written or deleted per transaction. etcd allows 128 operations,
// including nested ones.
const partBatch = 60

func (d *database) putPart(ctx context.Context, doing, key, value string) error {
	part := keyPut{Key: []byte(d.prefix + key), Value: []byte(value)}
	return d.call(ctx, doing, func(ctx context.Context) error { return d.client.request(ctx, "kv/put", part, &struct{}{}) })
}

// dropParts deletes the parts under below that are not in named and were last written by revision
// rev, at which named was committed. It ignores errors, because the next call deletes any
// leftovers.
func (d *database) dropParts(ctx context.Context, below string, named map[string]bool, rev int64) {
	const doing = "delete unreferenced data"
	old := rangeOf(d.prefix + below)
	old.KeysOnly = true
	old.MaxRevision = rev
	var got found
	if d.call(ctx, doing, func(ctx context.Context) error { return d.client.request(ctx, "kv/range", old, &got) }) != nil {
		return
	}
	var drops []operation
	for _, kv := range got.KVs {
		name, _, _ := strings.Cut(strings.TrimPrefix(string(kv.Key), d.prefix+below), "/")
		if !named[name] {
			drops = append(drops, operation{Txn: &transaction{
				If:   []condition{unchangedSince(string(kv.Key), kv.Revision)},
				Then: []operation{{Delete: &keyRange{Key: kv.Key}}},
			}})
		}
	}
	for batch := range slices.Chunk(drops, partBatch) {
		txn := transaction{Then: batch}
		if d.call(ctx, doing, func(ctx context.Context) error { return d.client.request(ctx, "kv/txn", txn, &struct{}{}) }) != nil {
			return
		}
	}
}

func toSet(list []string) map[string]bool {
	m := make(map[string]bool, len(list))
	for _, name := range list {
		m[name] = true
	}
	return m
}
