package serve

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/machine/upgrade"
	"roost/internal/serve/persist"
)

// State that cannot be stored stays in memory. The status reports it, the write is retried, and an upgrade
// hands it to the new process.

// retryFilesEvery is the pause after a failed write to the state directory.
const retryFilesEvery = 5 * time.Second

// These are the names of the parts of an upgrade.State. Other releases read them.
const (
	filePart      = "file:" // followed by the path
	tablesPart    = "tables"
	hostNamesPart = "host names"
)

func (b *Balancer) unsavedFilesFeature() feature {
	return feature{name: "unsaved files", run: b.retryFiles, describe: b.describeUnsaved, save: func(context.Context) { b.unsaved.Retry() }}
}

// retryFiles repeats failed writes until ctx is done or another process replaces this one.
func (b *Balancer) retryFiles(ctx context.Context) error {
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.replaced:
			return nil
		case <-b.unsaved.Failed():
			if due == nil {
				due = time.After(retryFilesEvery)
			}
		case <-due:
			if b.upgrading.Load() { // the new process may own the files
				due = time.After(retryFilesEvery)
				continue
			}
			due = nil
			b.unsaved.Retry()
		}
	}
}

func (b *Balancer) describeUnsaved(s *core.Status) {
	for _, f := range b.unsaved.Files() {
		s.UnsavedFiles = append(s.UnsavedFiles, core.UnsavedFile{File: f.Path, Since: f.Since.UTC(), Error: f.Err.Error()})
	}
}

// stateForSuccessor returns the state that a new process may not find elsewhere. needed is set if some of it
// should have been on the disk.
func (b *Balancer) stateForSuccessor() (state upgrade.State, needed bool) {
	state = upgrade.State{hostNamesPart: func(w io.Writer) error { return json.NewEncoder(w).Encode(b.hostNames.Addresses()) }}
	for _, f := range b.unsaved.Files() {
		state[filePart+f.Path] = f.Contents
		needed = true
	}
	if b.storage.Status().Fault != "" && b.tables.InForce() != nil {
		state[tablesPart] = func(w io.Writer) error { return persist.WriteTables(w, b.tables) }
		needed = needed || !b.sharesStore
	}
	return state, needed
}

// inheritState reads the state of the process that this one replaces, if there is one. It returns the part with
// the tables, or nil.
func (b *Balancer) inheritState(dir string) (tables []byte, err error) {
	state, err := b.o.Parent.State()
	if err != nil {
		return nil, err
	}
	reliesOnDisk := b.o.Parent != nil && state == nil && dir != ""
	if reliesOnDisk && atomicfile.IsFull(dir) {
		return nil, fmt.Errorf("the disk of %s is full, and the running release can hand over its sessions and tables only through files; free some space first", dir)
	}
	files := map[string][]byte{}
	for name, text := range state {
		if path, ok := strings.CutPrefix(name, filePart); ok {
			files[path] = text
		}
	}
	b.unsaved = atomicfile.NewBacklog(files)
	if text := state[hostNamesPart]; text != nil {
		var addresses map[string][]netip.Addr
		if err := json.Unmarshal(text, &addresses); err != nil {
			return nil, fmt.Errorf("read the host names of the running process: %w", err)
		}
		b.hostNames.Restore(addresses)
	}
	return state[tablesPart], nil
}

// firstTables returns the stored tables, or the inherited ones if those are newer.
func (b *Balancer) firstTables(inherited []byte) (*core.Manifest, []*core.Table, error) {
	stored, tables, err := b.storage.Published()
	if err != nil {
		return nil, nil, err
	}
	if inherited != nil {
		m, theirs, err := persist.ReadTables(inherited, b.tables)
		if err != nil {
			return nil, nil, fmt.Errorf("read the tables of the running process: %w", err)
		}
		if stored == nil || m.Epoch.Compare(stored.Epoch) > 0 {
			b.storage.Keep(m, theirs)
			return m, theirs, nil
		}
	}
	if stored != nil {
		b.tables.Put(stored, tables)
	}
	return stored, tables, nil
}
