package etcdstore

import (
	"context"
	"fmt"

	"roost/internal/store"
)

// maxConflicts limits retries after a conflict with another writer. Each conflict means that
// another change succeeded, which usually leaves nothing more to do.
const maxConflicts = 100

// change sets a key, or deletes it if value is "".
type change struct {
	key, value string
	lease      int64 // etcd lease whose expiry deletes the key; 0 for none
}

// update reads keys and commits the changes that decide returns. If one of the keys was written in
// the meantime, the transaction fails and update starts over. It returns the etcd revision of the
// commit, or 0 if decide returned no changes.
func (d *database) update(ctx context.Context, doing string, keys []string, decide func(*view) ([]change, error)) (int64, error) {
	for range maxConflicts {
		now, err := d.get(ctx, doing, keys...)
		if err != nil {
			return 0, err
		}
		changes, err := decide(now)
		if err != nil || len(changes) == 0 {
			return 0, err
		}
		rev, err := d.commit(ctx, doing, now, changes)
		if err != nil || rev > 0 {
			return rev, err
		}
	}
	return 0, &store.Error{Kind: store.Unavailable, Store: d.name, Err: fmt.Errorf("%s: too many concurrent writes: try again", doing)}
}

// commit applies changes if no key in now has been written since it was read. It returns the
// revision of the commit, or 0 on a conflict. The first change must not be a deletion.
func (d *database) commit(ctx context.Context, doing string, now *view, changes []change) (int64, error) {
	var txn transaction
	for key, kv := range now.keys {
		since := int64(0)
		if kv != nil {
			since = kv.Revision
		}
		txn.If = append(txn.If, unchangedSince(d.prefix+key, since))
	}
	for _, c := range changes {
		if c.value == "" {
			txn.Then = append(txn.Then, operation{Delete: rangeOf(d.prefix + c.key)})
		} else {
			txn.Then = append(txn.Then, operation{Put: &keyPut{[]byte(d.prefix + c.key), []byte(c.value), c.lease}})
		}
	}
	var done transactionResponse
	asked := 0
	err := d.call(ctx, doing, func(ctx context.Context) error {
		asked++
		return d.client.request(ctx, "kv/txn", txn, &done)
	})
	switch {
	case hasMessage(err, noSpace):
		// etcd may execute the write that exceeds its quota, and still return this error.
		if rev, readErr := d.committed(ctx, doing, now, changes); readErr == nil && rev > 0 {
			return rev, nil
		}
		return 0, err
	case err != nil:
		return 0, err
	case done.Succeeded:
		return done.Header.Revision, nil
	case asked > 1: // an earlier attempt may have succeeded and lost its response
		return d.committed(ctx, doing, now, changes)
	}
	return 0, nil
}

// committed checks whether changes were written after before was read. It returns the revision of
// the commit, or 0 if they were not.
func (d *database) committed(ctx context.Context, doing string, before *view, changes []change) (int64, error) {
	var keys []string
	for _, c := range changes {
		keys = append(keys, c.key)
	}
	after, err := d.get(ctx, doing, keys...)
	if err != nil {
		return 0, err
	}
	for _, c := range changes {
		if after.value(c.key) != c.value {
			return 0, nil
		}
	}
	if rev := after.keys[changes[0].key].Revision; rev > before.rev {
		return rev, nil
	}
	return 0, nil
}
