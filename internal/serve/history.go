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
	// saveHistoryEvery is how much history a crash loses.
	saveHistoryEvery = 5 * time.Second
)

// historyFile keeps the history of groups in the state directory: which are asleep, and which will return to another node.
type historyFile struct {
	dir string // "": nothing is kept
	log *slog.Logger

	mu      sync.Mutex
	saved   []byte // what the file has; nil: it is empty or missing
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

// write does nothing if the histories are unchanged.
func (f *historyFile) write(histories []moves.History) {
	var text []byte
	if len(histories) > 0 {
		text, _ = json.Marshal(histories) // numbers and texts cannot fail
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

// saveHistory writes the file, unless control has not begun or has ended.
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
	tick := time.NewTicker(saveHistoryEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.replaced:
			return nil
		case <-tick.C:
			b.saveHistory(ctx)
		}
	}
}
