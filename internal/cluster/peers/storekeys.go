package peers

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"sync"

	"roost/internal/cluster/gossip"
	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/store"
)

// storeKeys keeps the gossip keys in step with the shared store, if they began as its secret. New
// balancers, and those that missed a rotation, get the current keys from there.
type storeKeys struct {
	store store.Store
	log   *slog.Logger
	keys  keyFile          // holds the keys, and is written first
	steps atomicfile.State // holds savedKeyring

	mu      sync.Mutex // guards the fields below, and orders writes to the files
	ring    store.Keyring
	counted uint64 // number of the member's key changes already included in ring
	damaged bool   // the store's keys are unreadable, and that has been logged
}

// savedKeyring records how many rotation steps led to the saved keys.
type savedKeyring struct {
	Secret string `json:"secret"` // fingerprint of the store's secret
	store.Keyring
}

func newStoreKeys(s store.Store, file keyFile, log *slog.Logger) *storeKeys {
	secret := s.Secret()
	k := &storeKeys{store: s, log: log, keys: file, ring: store.Keyring{Keys: [][]byte{secret[:]}},
		steps: atomicfile.State{Dir: file.dir, Name: storeKeysName, Log: log}}
	if saved, ok := atomicfile.LoadJSON[savedKeyring](&k.steps); ok && saved.Secret == file.configured && len(saved.Keys) > 0 {
		k.ring = saved.Keyring
	}
	keys := file.read(k.ring.Keys)
	k.ring = store.Keyring{Keys: keys, Changes: k.ring.Changes + stepsBetween(k.ring.Keys, keys)}
	return k
}

// stepsBetween returns the fewest rotation steps that lead from one list of keys to another. It
// accounts for a rotation whose keys were saved without their count.
func stepsBetween(from, to [][]byte) (steps uint64) {
	for _, key := range slices.Concat(from, to) {
		same := func(other []byte) bool { return bytes.Equal(key, other) }
		if slices.ContainsFunc(from, same) != slices.ContainsFunc(to, same) {
			steps++ // added or removed
		}
	}
	if !bytes.Equal(from[0], to[0]) {
		steps++
	}
	return steps
}

// sync writes the member's keys to the store, or takes the store's, whichever are later.
func (k *storeKeys) sync(ctx context.Context, member *gossip.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	stored, err := k.store.MergeKeyring(ctx, k.update(member, store.Keyring{}))
	k.mu.Lock()
	wasDamaged := k.damaged
	k.damaged = errors.Is(err, store.Corrupt)
	k.mu.Unlock()
	if errors.Is(err, store.Corrupt) && !wasDamaged { // an unreachable store is logged elsewhere
		k.log.Error("failed to share the gossip keys through the store", "error", err)
	}
	if err == nil {
		k.update(member, stored)
	}
	return err
}

// update counts the member's latest rotation steps, and adopts stored unless the member is ahead.
// It saves and returns the keys in use.
func (k *storeKeys) update(member *gossip.Cluster, stored store.Keyring) store.Keyring {
	k.mu.Lock()
	defer k.mu.Unlock()
	before := k.ring
	adopted := false
	err := member.ReplaceKeys(func(keys [][]byte, changes uint64) [][]byte {
		k.ring = store.Keyring{Keys: keys, Changes: k.ring.Changes + changes - k.counted}
		k.counted = changes
		if len(stored.Keys) > 0 && !k.ring.Supersedes(stored) {
			adopted = !bytes.Equal(keys[0], stored.Keys[0])
			k.ring = stored
		}
		return k.ring.Keys
	})
	if err != nil {
		k.log.Error("the gossip keys in the store cannot be used", "error", err)
	} else if adopted {
		k.log.Info("gossip uses the key in the store", "fingerprint", core.Secret(k.ring.Keys[0]).Fingerprint())
	}
	if k.keys.dir != "" && (k.ring.Changes != before.Changes || keysID(k.ring.Keys) != keysID(before.Keys)) {
		if err := k.save(); err != nil {
			k.log.Warn("failed to save the gossip keys; the next start will need the store", "error", err)
		}
	}
	return k.ring
}

// save writes the keys before the count, so that a failure never gives old keys a later count. Only the
// keys are retried after a failure, and the next start derives the missing steps from them.
func (k *storeKeys) save() error {
	if err := k.keys.write(k.ring.Keys); err != nil {
		return err
	}
	text, err := json.Marshal(savedKeyring{k.keys.configured, k.ring})
	if err != nil {
		return err
	}
	return k.steps.Write(text)
}
