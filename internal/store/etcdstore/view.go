package etcdstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"roost/internal/store"
)

// listed is the number of keys listed per request. The whole response is held in memory, and each
// value can be 1.5 MiB.
const listed = 16

// view is a consistent snapshot of some keys.
type view struct {
	cluster uint64                // ID of the etcd cluster that responded
	rev     int64                 // etcd revision of the snapshot
	keys    map[string]*keyValue  // keys requested by name; nil if missing
	below   map[string][]keyValue // keys requested by prefix, sorted
}

func (v *view) value(key string) string {
	if kv := v.keys[key]; kv != nil {
		return string(kv.Value)
	}
	return ""
}

// get reads keys, treating those that end with a slash as prefixes. The read is linearizable: it
// sees every earlier change, whichever member serves it. It fails if etcd holds another store.
//
// If etcd has lost its data, get writes the identity again. The store then looks like the backup of
// a new one, and the balancers write their state back. That needs the same etcd cluster: one with
// another ID may be a single member that was set up anew, while the others still have the store.
func (d *database) get(ctx context.Context, doing string, keys ...string) (*view, error) {
	keys = append(slices.Clip(keys), keyStore)
	v, err := d.read(ctx, doing, keys)
	if err == nil && d.identity != "" && v.value(keyStore) == "" && v.cluster == d.cluster.Load() {
		if err = d.restoreIdentity(ctx, doing); err == nil {
			v, err = d.read(ctx, doing, keys)
		}
	}
	if err != nil {
		return nil, err
	}
	if now := v.value(keyStore); now != d.identity && d.identity != "" {
		err := errors.New(store.AdviceReplaced)
		if now == "" {
			err = errors.New("the store's keys are gone, and this is another etcd cluster: restore a backup, or run 'roost upgrade' on one balancer to write them again")
		}
		return nil, &store.Error{Kind: store.Unavailable, Store: d.name, Err: fmt.Errorf("%s: %w", doing, err)}
	}
	d.cluster.Store(v.cluster)
	return v, nil
}

// restoreIdentity writes the identity, unless another balancer has just written one.
func (d *database) restoreIdentity(ctx context.Context, doing string) error {
	txn := transaction{Then: []operation{{Put: &keyPut{Key: []byte(d.prefix + keyStore), Value: []byte(d.identity)}}}}
	txn.If = append(txn.If, unchangedSince(d.prefix+keyStore, 0))
	return d.call(ctx, doing, func(ctx context.Context) error { return d.client.request(ctx, "kv/txn", txn, &transactionResponse{}) })
}

func (d *database) read(ctx context.Context, doing string, keys []string) (*view, error) {
	var txn transaction
	for _, key := range keys {
		txn.Then = append(txn.Then, operation{Range: rangeOf(d.prefix + key)})
	}
	got, err := d.ranges(ctx, doing, txn)
	if err != nil {
		return nil, err
	}
	v := &view{got.Header.Cluster, got.Header.Revision, map[string]*keyValue{}, map[string][]keyValue{}}
	for i, key := range keys {
		kvs := got.Responses[i].Range.KVs
		if strings.HasSuffix(key, "/") {
			v.below[key] = kvs
		} else if len(kvs) > 0 {
			v.keys[key] = &kvs[0]
		} else {
			v.keys[key] = nil
		}
	}
	return v, nil
}

// ranges runs a transaction that only reads, and returns a response for each of its operations.
func (d *database) ranges(ctx context.Context, doing string, txn transaction) (got transactionResponse, err error) {
	err = d.call(ctx, doing, func(ctx context.Context) error { return d.client.request(ctx, "kv/txn", txn, &got) })
	if err == nil && len(got.Responses) != len(txn.Then) {
		err = d.storeError(ctx, doing, errors.New("not an etcd response"))
	}
	return got, err
}

// readConsistent reads keys and calls read, which lists the parts that they reference at the same
// revision. If etcd compacts that revision in between, readConsistent retries at a later one.
func (d *database) readConsistent(ctx context.Context, doing string, keys []string, read func(*view) error) error {
	for try := 1; ; try++ {
		now, err := d.get(ctx, doing, keys...)
		if err == nil {
			err = read(now)
		}
		if try == maxTries || !hasMessage(err, compacted) {
			return err
		}
	}
}

// list returns all keys under the prefix below at etcd revision rev, sorted. The prefix must end
// with a slash.
func (d *database) list(ctx context.Context, doing, below string, rev int64) ([]keyValue, error) {
	var all []keyValue
	next := rangeOf(d.prefix + below)
	next.Revision = rev
	next.Limit = listed
	for {
		var some found
		err := d.call(ctx, doing, func(ctx context.Context) error { return d.client.request(ctx, "kv/range", next, &some) })
		if err != nil {
			return nil, err
		}
		all = append(all, some.KVs...)
		if !some.More || len(some.KVs) == 0 {
			return all, nil
		}
		last := some.KVs[len(some.KVs)-1].Key
		next.Key = append(last[:len(last):len(last)], 0) // smallest key after last
	}
}
