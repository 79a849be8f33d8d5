package serve

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"roost/internal/machine/atomicfile"
	"roost/internal/plan/moves"
)

const (
	historyName = "groups"
	// saveHistoryEvery is how often the history is saved, and thus how much of it a crash can lose.
	saveHistoryEvery = 5 * time.Second
)

// historyFile stores the history of connection groups in the state directory: which groups are
// sleeping, and which will return to another node.
type historyFile struct {
	dir string // if empty, nothing is stored
	log *slog.Logger

	mu      sync.Mutex
	saved   []byte // current file contents; nil if the file is empty or missing
	failing bool
}

func (f *historyFile) read() (histories []moves.History) {
	if f.dir == "" {
		return nil
	}
	text, err := os.ReadFile(filepath.Join(f.dir, historyName))
	if err == nil && len(text) > 0 {
		f.saved = text
		err = json.Unmarshal(text, &histories)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Warn("cannot read the saved groups; groups without connections may move", "file", filepath.Join(f.dir, historyName), "error", err)
		return nil
	}
	return histories
}

// write saves histories if they have changed.
func (f *historyFile) write(histories []moves.History) {
	var text []byte
	if len(histories) > 0 {
		text, _ = json.Marshal(histories) // marshaling numbers and strings cannot fail
	}
	if bytes.Equal(text, f.saved) {
		return
	}
	err := atomicfile.Replace(filepath.Join(f.dir, historyName), text)
	if err == nil {
		f.saved = text
	} else if !f.failing {
		f.log.Warn("cannot save the groups for the next start", "error", err)
	}
	f.failing = err != nil
}

// saveHistory writes the history file if control is running.
func (b *Balancer) saveHistory(ctx context.Context) {
	f := &b.history
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.dir == "" || b.snapshot.Load() == nil {
		return
	}
	if histories, err := b.control.Histories(ctx); err == nil {
		f.write(histories)
	}
}

func (b *Balancer) keepHistorySaved(ctx context.Context) error {
	tick := b.activity.NewTimer(saveHistoryEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.replaced:
			return nil
		case <-tick.C:
			b.saveHistory(ctx)
			tick.Next(false)
		}
	}
}
