package etcdstore

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	"roost"
	"roost/internal/store"
)

// tablePart is the number of table bytes per key; etcd limits requests to 1.5 MiB. It must never
// change, so that a table written twice has the same parts.
const tablePart = 1 << 20

func digestName(digest roost.Digest) string { return hex.EncodeToString(digest[:]) }

func (d *database) manifest(now *view) (*roost.Manifest, error) {
	text := now.value(keyManifest)
	if text == "" {
		return nil, nil
	}
	return store.DecodeManifest(d.name, []byte(text))
}

func (d *database) Published(ctx context.Context, have func(roost.Digest) bool) (m *roost.Manifest, tables map[roost.Digest][]byte, err error) {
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
func (d *database) tables(ctx context.Context, m *roost.Manifest, rev int64, have func(roost.Digest) bool) (map[roost.Digest][]byte, error) {
	tables := map[roost.Digest][]byte{}
	for pool, digest := range m.Tables {
		if _, read := tables[digest]; read || have(digest) {
			continue
		}
		key := keyTables + digestName(digest) + "/"
		parts, err := d.list(ctx, fmt.Sprintf("load the table of pool %q", pool), key, rev)
		if err != nil {
			return nil, err
		}
		if len(parts) == 0 {
			return nil, d.corrupt(key, errors.New("key is missing"))
		}
		encoded := []byte{}
		for _, kv := range parts {
			encoded = append(encoded, kv.Value...)
		}
		tables[digest] = encoded
	}
	return tables, nil
}

func (d *database) Publish(ctx context.Context, l store.Lease, m *roost.Manifest, tables map[roost.Digest][]byte) error {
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
			for _, digest := range p.New {
				if err := d.putTable(ctx, doing, digest, tables[digest]); err != nil {
					return nil, err
				}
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

func (d *database) putTable(ctx context.Context, doing string, digest roost.Digest, encoded []byte) error {
	for part := 0; part == 0 || len(encoded) > 0; part++ {
		n := min(len(encoded), tablePart)
		if err := d.putPart(ctx, doing, fmt.Sprintf("%s%s/%06d", keyTables, digestName(digest), part), string(encoded[:n])); err != nil {
			return err
		}
		encoded = encoded[n:]
	}
	return nil
}
