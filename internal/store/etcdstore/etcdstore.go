// Package etcdstore implements a shared store in etcd. It provides the guarantees described in
// package store.
//
// A change of any size takes effect in a single transaction. Its parts are written beforehand under
// content-derived names, and unreferenced parts are deleted afterwards. If a crash leaves parts
// behind, the next change deletes them.
//
// etcd leases last whole seconds, at least two with the usual settings, and restart when etcd
// elects a new leader. A lease may therefore expire late, but never early.
//
// The package uses etcd's JSON gateway, which authenticates users only by password, not by
// certificate.
//
// etcd's own client would add gRPC, and several megabytes to every process, even to agents.
//
// Parts are needed because etcd limits a request to 1.5 MiB and 128 operations, while one save may change
// 100,000 edits. One value per pool would be rewritten for every change, and one key per edit would need a
// log to make large saves atomic.
package etcdstore

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/store"
)

// Keys under the store's prefix. All values except tables are text, and can be read with `etcdctl
// get --prefix /roost/`.
const (
	keyStore    = "store"           // the store's identity
	keyRevision = "edits/revision"  // decimal
	keyIndex    = "edits/index"     // names of the current pages, one per line
	keyPages    = "edits/page/"     // + SHA-256 of the page: records, one per line
	keyEpoch    = "tables/epoch"    // epoch of the manifest
	keyManifest = "tables/manifest" // lists the tables in effect
	keyTables   = "tables/table/"   // + digest + / + part number: the encoded table
	keyLast     = "lease/last"      // most recent lease, used for fencing
	keyHeld     = "lease/held"      // exists until that lease expires
	keyMembers  = "members/"        // + ID: a member's address, until it expires
	keyKeyring  = "gossip/keys"     // the gossip keys, after a rotation
)

// version is the version of the key layout above. A store with a later version is rejected.
const version = 1

// identity identifies a store. It is generated once, when the store is created.
type identity struct {
	Version int    `json:"version"`
	ID      string `json:"id"`     // hexadecimal
	Secret  string `json:"secret"` // hexadecimal
}

type database struct {
	name   string // for errors
	prefix string // of all keys; ends with a slash
	client *client
	// minTimeout raises the timeout of each attempt. Only tests set it, because their etcd shares a busy machine.
	minTimeout time.Duration

	identity string // stored form of the identity
	id       core.StoreID
	secret   [32]byte
	cluster  atomic.Uint64 // ID of the etcd cluster that last had the identity

	mu     sync.Mutex // guards closed, and orders calls.Add before Close
	closed bool
	calls  sync.WaitGroup // calls in progress
}

// Open opens the store at an etcd:// address, such as
//
//	etcd://user:password@10.0.0.1:2379,10.0.0.2:2379/prefix?ca=ca.pem&cert=client.pem&key=client.key
//
// It creates the store if there is none under the prefix, which defaults to /roost/. It uses TLS if
// the address names certificate files or the scheme is etcds. Errors never contain the password.
func Open(ctx context.Context, address string) (store.Store, error) {
	return OpenAs(ctx, address, store.NewIdentity())
}

// OpenAs is like Open, but a store that it creates has the given identity.
func OpenAs(ctx context.Context, address string, as store.Identity) (store.Store, error) {
	d, err := open(ctx, address, as, 0)
	if err != nil {
		return nil, err
	}
	return d, nil
}

func open(ctx context.Context, address string, as store.Identity, minTimeout time.Duration) (*database, error) {
	a, err := parse(address)
	if err != nil {
		return nil, &store.Error{Kind: store.Unavailable, Store: "etcd store", Err: err}
	}
	d := &database{name: "store " + a.String(), prefix: a.prefix, client: newClient(a), minTimeout: minTimeout, id: as.ID, secret: as.Secret}
	if err := d.track(ctx, d.identify); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// identify reads the store's identity, after creating it from d.id and d.secret if the store is new.
func (d *database) identify(ctx context.Context) error {
	text, err := json.Marshal(identity{version, hex.EncodeToString(d.id[:]), hex.EncodeToString(d.secret[:])})
	if err != nil {
		return err
	}
	_, err = d.update(ctx, "create", []string{keyStore}, func(now *view) ([]change, error) {
		if now.value(keyStore) != "" { // another balancer may have just created it
			return nil, nil
		}
		return []change{{key: keyStore, value: string(text)}}, nil
	})
	if err != nil {
		return err
	}
	now, err := d.get(ctx, "open", keyStore)
	if err != nil {
		return err
	}
	d.identity = now.value(keyStore)
	var stored identity
	if err := json.Unmarshal([]byte(d.identity), &stored); err != nil {
		return d.corrupt(keyStore, err)
	}
	if stored.Version > version {
		return &store.Error{Kind: store.Newer, Store: d.name, Err: fmt.Errorf("layout is version %d, but this binary supports %d", stored.Version, version)}
	}
	if err := errors.Join(unhex(d.id[:], stored.ID), unhex(d.secret[:], stored.Secret)); err != nil {
		return d.corrupt(keyStore, err)
	}
	return nil
}

func unhex(into []byte, text string) error {
	b, err := hex.DecodeString(text)
	if err == nil && len(b) != len(into) {
		err = fmt.Errorf("%d bytes, want %d", len(b), len(into))
	}
	copy(into, b)
	return err
}

func (d *database) corrupt(key string, err error) error {
	return &store.Error{Kind: store.Corrupt, Store: d.name, Err: fmt.Errorf("read %s%s: %w", d.prefix, key, err)}
}

func (d *database) ID() core.StoreID { return d.id }
func (d *database) Secret() [32]byte { return d.secret }
func (d *database) Kind() string     { return "etcd" }
func (d *database) Path() string     { return "" }
func (d *database) Shared() bool     { return true }

// track runs f, the body of a Store method, so that Close can wait for it.
func (d *database) track(ctx context.Context, f func(context.Context) error) error {
	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		return &store.Error{Kind: store.Unavailable, Store: d.name, Err: errors.New("store is closed")}
	}
	d.calls.Add(1)
	d.mu.Unlock()
	defer d.calls.Done()
	return f(ctx)
}

func (d *database) Close() error {
	d.mu.Lock()
	d.closed = true
	d.mu.Unlock()
	d.calls.Wait()
	d.client.http.CloseIdleConnections()
	return nil
}
