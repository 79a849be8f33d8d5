package remember

import (
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"roost/internal/core/choices"
	"roost/internal/machine/atomicfile"
)

// newFile returns the file that passes remembered keys to the next process. A balancer without
// peers has no other source for them.
func newFile(dir string, log *slog.Logger) *atomicfile.State {
	return &atomicfile.State{Dir: dir, Name: "choices", Log: log,
		LoadFailed: "cannot read the remembered keys; they may move to other nodes",
		SaveFailed: "cannot save the remembered keys for the next start"}
}

// savedChoices is the format of the file.
type savedChoices struct {
	Saved time.Time `json:"saved"`
	Pools [][]byte  `json:"pools"` // each an encoded choices.Batch
}

// Save writes the keys that pools remember.
func (k *Keys) Save(context.Context) {
	s := k.o.Snapshot.Load()
	if s == nil || k.o.State == "" {
		return
	}
	saved := savedChoices{Saved: time.Now()}
	k.mu.Lock()
	k.savedAt = saved.Saved
	k.mu.Unlock()
	for i := range s.Pools {
		if m, ok := choices.Of(&s.Pools[i]); ok {
			saved.Pools = append(saved.Pools, m.All(saved.Saved.UnixNano()).Encode())
		}
	}
	if len(saved.Pools) > 0 {
		k.file.SaveJSON(saved)
	}
}

// restore merges the contents of the file into the pools of the current snapshot.
func (k *Keys) restore(text []byte) error {
	var saved savedChoices
	if err := json.Unmarshal(text, &saved); err != nil {
		return err
	}
	pools := k.o.Snapshot.Load().Pools
	now := time.Now()
	for _, encoded := range saved.Pools {
		batch, err := choices.Decode(encoded)
		if err != nil {
			return err
		}
		for i := range pools {
			if m, ok := choices.Of(&pools[i]); ok && pools[i].ID == batch.Pool {
				m.Merge(batch, now.Sub(saved.Saved), now.UnixNano())
			}
		}
	}
	return nil
}
