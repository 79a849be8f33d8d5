package tenantfile

import (
	"bytes"
	"context"
	"encoding/json"

	"roost/internal/core"
	"roost/internal/plan/tenants"
)

// record is what the next process must know of a pool.
type record struct {
	Accepted tenants.Mark                    `json:"accepted"`
	Remaps   int                             `json:"remaps,omitempty"`
	Peers    map[core.MemberID]*tenants.Peer `json:"peers,omitempty"`
}

// State returns the records for the process that is to replace this one.
func (k *Keeper) State() []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.encode()
}

// encode returns the records that are not empty.
func (k *Keeper) encode() []byte {
	all := map[core.PoolID]*record{}
	for id, r := range k.records {
		if r.Accepted.Count > 0 || r.Remaps > 0 || len(r.Peers) > 0 {
			all[id] = r
		}
	}
	text, _ := json.Marshal(all) // cannot fail for this type
	return text
}

// share has the records saved, and publishes the summaries if they have changed.
func (k *Keeper) share() {
	if !k.mayWrite {
		return
	}
	signal(k.unsaved)
	summaries := k.summaries()
	if text, _ := json.Marshal(summaries); !bytes.Equal(text, k.published) && (len(summaries) > 0 || k.published != nil) {
		k.published = text
		k.topic.Publish(text)
	}
}

// keepSaving saves the records after each change until ctx is done, and then once more.
func (k *Keeper) keepSaving(ctx context.Context) {
	defer k.save()
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.unsaved:
			k.save()
		}
	}
}

// save writes the records if they have changed. The caller must not hold k.mu.
func (k *Keeper) save() {
	k.saving.Lock()
	defer k.saving.Unlock()
	k.mu.Lock()
	text := k.encode()
	mayWrite := k.mayWrite
	k.mu.Unlock()
	if mayWrite && !bytes.Equal(text, k.saved) {
		k.saved = text
		k.o.File.Save(text)
	}
}

// Replaced leaves the file of records to the process that has replaced this one.
func (k *Keeper) Replaced() {
	k.saving.Lock()
	defer k.saving.Unlock()
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mayWrite = false
}
