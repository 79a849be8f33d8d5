package serve

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"roost/internal/core/choices"
	"roost/internal/machine/atomicfile"
)

// choicesName is the file in the state directory that passes remembered keys to the next process. A
// balancer without peers has no other source for them.
const choicesName = "choices"

type savedChoices struct {
	Saved time.Time `json:"saved"`
	Pools [][]byte  `json:"pools"` // each an encoded choices.Batch
}

// saveChoices writes the keys that pools remember.
func (b *Balancer) saveChoices() {
	s, saved := b.snapshot.Load(), savedChoices{Saved: time.Now()}
	if s == nil || b.startConfig.State == "" {
		return
	}
	for i := range s.Pools {
		if m, ok := choices.Of(&s.Pools[i]); ok {
			saved.Pools = append(saved.Pools, m.Recent(s.Pools[i].Settings.Remember, saved.Saved.UnixNano()).Encode())
		}
	}
	if len(saved.Pools) == 0 {
		return
	}
	text, err := json.Marshal(saved)
	if err == nil {
		err = atomicfile.Replace(filepath.Join(b.startConfig.State, choicesName), text)
	}
	if err != nil {
		b.log.Warn("cannot save the remembered keys for the next start", "error", err)
	}
}

// restoreChoices loads the keys that the previous process saved into the pools of the first snapshot.
func (b *Balancer) restoreChoices() {
	if b.startConfig.State == "" {
		return
	}
	file := filepath.Join(b.startConfig.State, choicesName)
	if err := b.mergeChoices(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
		b.log.Warn("cannot read the remembered keys; they may move to other nodes", "file", file, "error", err)
	}
}

func (b *Balancer) mergeChoices(file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var saved savedChoices
	if err := json.Unmarshal(text, &saved); err != nil {
		return err
	}
	pools, now := b.snapshot.Load().Pools, time.Now()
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
