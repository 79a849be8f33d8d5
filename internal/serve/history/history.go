// Package history keeps the history of connection groups in the state directory: which groups are
// sleeping, and which will return to another node.
package history

import (
	"context"
	"encoding/json"
	"log/slog"
	"sync"
	"time"

	"roost/internal/machine/atomicfile"
	"roost/internal/machine/idle"
	"roost/internal/plan/tables/moves"
)

const (
	fileName = "groups"
	// saveEvery is how often the history is saved, and thus how much of it a crash can lose.
	saveEvery = 5 * time.Second
)

// Options configures a File.
type Options struct {
	State    string // the state directory; if empty, nothing is stored
	Log      *slog.Logger
	Activity *idle.Activity  // may be nil
	Replaced <-chan struct{} // closed when another process takes over the file
	// Current returns the histories to save. After an error the file stays as it is.
	Current func(context.Context) ([]moves.History, error)
	// Unsaved keeps the files that cannot be written. It may be nil.
	Unsaved *atomicfile.Backlog
}

// File stores the histories of all pools.
type File struct {
	o      Options
	saving sync.Mutex // keeps older histories from overwriting newer ones
	file   atomicfile.State
}

// New returns a File without reading it.
func New(o Options) *File {
	return &File{o: o, file: atomicfile.State{Dir: o.State, Name: fileName, Backlog: o.Unsaved, Log: o.Log,
		LoadFailed: "cannot read the saved groups; groups without connections may move",
		SaveFailed: "cannot save the groups for the next start"}}
}

// Load returns the histories that the previous process saved.
func (f *File) Load() []moves.History {
	var histories []moves.History
	ok := f.file.Load(func(text []byte) error {
		if len(text) == 0 {
			return nil // no pool had groups
		}
		return json.Unmarshal(text, &histories)
	})
	if !ok {
		return nil
	}
	return histories
}

// Save writes the current histories.
func (f *File) Save(ctx context.Context) {
	if f.o.State == "" {
		return
	}
	f.saving.Lock()
	defer f.saving.Unlock()
	switch histories, err := f.o.Current(ctx); {
	case err != nil:
	case len(histories) == 0:
		f.file.Save(nil)
	default:
		f.file.SaveJSON(histories)
	}
}

// Run saves the histories periodically, until ctx is done or another process takes over.
func (f *File) Run(ctx context.Context) error {
	tick := f.o.Activity.NewTimer(saveEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-f.o.Replaced:
			return nil
		case <-tick.C:
			f.Save(ctx)
			tick.Next(false)
		}
	}
}
