package sqlstore

import (
	"context"
	"database/sql"

	"roost/internal/store"
)

// The gossip keys are a row of roost_members, which needs no change of the schema. As a
// member, the row has no address.
const (
	keyringRow  = "@keys"        // a member's name cannot contain @
	keyringSeen = int64(1) << 62 // never expires
)

func (s *database) MergeKeyring(ctx context.Context, own store.Keyring) (store.Keyring, error) {
	stored, err := s.mergeKeyring(ctx, read, store.Keyring{})
	if err != nil || !own.Supersedes(stored) {
		return stored, err
	}
	return s.mergeKeyring(ctx, write, own)
}

func (s *database) mergeKeyring(ctx context.Context, mode mode, own store.Keyring) (store.Keyring, error) {
	var merged store.Keyring
	err := s.inStore(ctx, mode, "share the gossip keys", func(ctx context.Context, tx querier, _ *storeRow) error {
		var text string
		err := s.each(ctx, tx, "SELECT value FROM roost_members WHERE id = ?", func(rows *sql.Rows) error { return rows.Scan(&text) }, keyringRow)
		if err != nil {
			return err
		}
		merged, err = store.DecodeKeyring(s.name, text)
		if err != nil || !own.Supersedes(merged) {
			return err
		}
		merged = own
		if err := s.exec(ctx, tx, "DELETE FROM roost_members WHERE id = ?", keyringRow); err != nil {
			return err
		}
		return s.exec(ctx, tx, "INSERT INTO roost_members (id, value, seen) VALUES (?, ?, ?)", keyringRow, own.Encode(), keyringSeen)
	})
	if err != nil {
		return store.Keyring{}, err
	}
	return merged, nil
}
