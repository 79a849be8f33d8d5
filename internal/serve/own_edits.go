package serve

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/edits/ledger"
	"roost/internal/plan/edits/replica"
	"roost/internal/serve/persist"
)

// All configuration files without the setting state use one state directory, and their pools often have the same names. A node
// that was added by command for one file must not get the requests of another. So the state records whose edits the store has.
// A start with another file sets those edits aside, and restores its own. 'roost reload --remap' adopts the edits of a file
// that no longer exists.
//
// The edits of a cluster belong to all its balancers. Those of a pool that keeps data stay too, because its layout guards them.

// flagsAsFile stands for the file of a balancer that was started with flags.
const flagsAsFile = "a start with flags"

// editOwners is the content of the state file.
type editOwners struct {
	File string `json:"file"` // whose edits are in the store; "" while they are being exchanged
	// Aside has the edits of other files, as replica.Encode writes them.
	Aside map[string][]byte `json:"aside,omitempty"`
}

// ownEdits keeps the edits of different configuration files apart.
type ownEdits struct {
	file atomicfile.State

	mu     sync.Mutex
	owners editOwners
	pools  map[string][]core.PoolID // of the entries of owners.Aside
}

// openOwnEdits leaves only the edits of cfg's file in the store. Call it before the ledger is opened.
func (b *Balancer) openOwnEdits(cfg *core.Config) error {
	if !config.KeepsDefault(cfg) || b.o.Load == nil {
		return nil
	}
	o := &b.ownEdits
	o.file = atomicfile.State{Dir: cfg.State, Name: persist.OwnName(cfg, "edits"), Backlog: b.unsaved, Log: b.log,
		LoadFailed: "cannot read for which file the stored changes were made; applying them", SaveFailed: "cannot record for which file changes are made"}
	o.owners, _ = atomicfile.LoadJSON[editOwners](&o.file)
	name := flagsAsFile
	if !b.o.FromFlags && len(cfg.Files) > 0 {
		name = o.identify(cfg.Files[0])
	}
	isAlone := cfg.Gossip.Listen == ""
	if was := o.owners.File; was != name && cfg.HasDefaultState && isAlone && b.o.Parent == nil {
		if err := o.exchange(b.storage, cfg, name, b.log); err != nil {
			return fmt.Errorf("set the changes by command for %s aside: %w", was, err)
		}
	}
	if o.owners.File != name || o.owners.Aside[name] != nil {
		o.owners.File = name
		delete(o.owners.Aside, name)
		o.file.SaveJSON(o.owners)
	}
	o.pools = map[string][]core.PoolID{}
	for file, text := range o.owners.Aside {
		if e, err := replica.Decode(text); err == nil {
			o.pools[file] = slices.Sorted(maps.Keys(e.Pools))
		}
	}
	return nil
}

// identify returns the name under which the edits of the file at path are recorded. A file that is known by another path keeps
// its edits. Of two such paths, one with a symbolic link is recorded, because it stays valid when a deployment switches the link.
func (o *ownEdits) identify(path string) string {
	known := append([]string{o.owners.File}, slices.Sorted(maps.Keys(o.owners.Aside))...)
	i := slices.IndexFunc(known, func(other string) bool { return isSameFile(other, path) })
	switch {
	case i < 0 || slices.Contains(known, path):
		return path
	case hasLink(known[i]) && !hasLink(path):
		return known[i]
	case i == 0:
		o.owners.File = path
	default:
		o.owners.Aside[path] = o.owners.Aside[known[i]]
		delete(o.owners.Aside, known[i])
	}
	o.file.SaveJSON(o.owners)
	return path
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

func hasLink(path string) bool {
	resolved, err := filepath.EvalSymlinks(path)
	return err == nil && resolved != path
}

// exchange replaces the stored edits with those of the file name. It first saves the stored ones, so a crash loses none.
func (o *ownEdits) exchange(store ledger.Store, cfg *core.Config, name string, log *slog.Logger) error {
	stored, err := store.Load()
	isFirstStart := o.owners.File == "" && len(o.owners.Aside) == 0
	if err != nil || isFirstStart {
		return err
	}
	next := &core.Edits{Rev: stored.Rev + 1, Pools: map[core.PoolID]core.PoolEdits{}}
	others := &core.Edits{Rev: stored.Rev, Pools: maps.Clone(stored.Pools)}
	for i := range cfg.Pools {
		if edits, ok := stored.Pools[cfg.Pools[i].ID]; ok && cfg.Pools[i].KeepsData() {
			next.Pools[cfg.Pools[i].ID] = edits
			delete(others.Pools, cfg.Pools[i].ID)
		}
	}
	if len(others.Pools) == 0 && o.owners.Aside[name] == nil {
		return nil
	}
	if err := addEdits(next, o.owners.Aside[name]); err != nil {
		return err
	}
	if was := o.owners.File; was != "" {
		if err := o.setAside(was, others); err != nil {
			return err
		}
		if len(others.Pools) > 0 {
			log.Warn("the stored changes by command were made for another file, and do not apply", "file", was,
				"fix", "if this file replaces that one, remove that one, and run 'roost reload --remap'")
		}
	}
	return store.Save(stored, next)
}

// setAside records the edits of a file, and that the store's edits belong to no file.
func (o *ownEdits) setAside(file string, e *core.Edits) (err error) {
	if o.owners.Aside == nil {
		o.owners.Aside = map[string][]byte{}
	}
	if len(e.Pools) > 0 {
		if o.owners.Aside[file], err = replica.Encode(e); err != nil {
			return err
		}
	}
	o.owners.File = ""
	return o.file.WriteJSON(o.owners)
}

// addEdits adds encoded edits to e. Where both have an edit of the same subject, that of e stays.
func addEdits(e *core.Edits, encoded []byte) error {
	if encoded == nil {
		return nil
	}
	added, err := replica.Decode(encoded)
	if err != nil {
		return err
	}
	all, err := replica.Union(e, added)
	if err == nil {
		e.Pools = all.Pools
	}
	return err
}

// moved returns the files that no longer exist, and have edits for pools of cfg. The caller holds o.mu.
func (o *ownEdits) moved(cfg *core.Config) (files []core.OtherFile) {
	for _, file := range slices.Sorted(maps.Keys(o.pools)) {
		isOther := func(id core.PoolID) bool {
			return !slices.ContainsFunc(cfg.Pools, func(p core.Pool) bool { return p.ID == id })
		}
		pools := slices.DeleteFunc(slices.Clone(o.pools[file]), isOther)
		if _, err := os.Stat(file); len(pools) > 0 && (file == flagsAsFile || errors.Is(err, fs.ErrNotExist)) {
			files = append(files, core.OtherFile{File: file, Pools: pools})
		}
	}
	return files
}

func (b *Balancer) describeOtherFiles(s *core.Status) {
	b.ownEdits.mu.Lock()
	defer b.ownEdits.mu.Unlock()
	s.OtherFiles = b.ownEdits.moved(b.config())
}

// adoptEdits applies the edits of the files that have moved, and returns a line for each. The caller holds changeLock.
func (b *Balancer) adoptEdits() (changes []string) {
	o := &b.ownEdits
	o.mu.Lock()
	moved := o.moved(b.config())
	o.mu.Unlock()
	for _, other := range moved {
		err := b.ledger.Replace(func(next *core.Edits) error { return addEdits(next, o.owners.Aside[other.File]) })
		if err != nil {
			changes = append(changes, fmt.Sprintf("the changes by command for %s still do not apply: %v", other.File, err))
			continue
		}
		o.mu.Lock()
		delete(o.pools, other.File)
		delete(o.owners.Aside, other.File)
		o.file.SaveJSON(o.owners)
		o.mu.Unlock()
		b.storage.Settle(b.support.ctx)
		changes = append(changes, fmt.Sprintf("the changes by command for %s now apply", other.File))
	}
	return changes
}
