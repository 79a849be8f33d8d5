package keysync

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"sync"
	"time"

	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/machine/atomicfile"
)

const (
	// saveEvery is how often changes are appended to the journal.
	saveEvery = 2 * time.Second
	// learnedGap is the least time between two appends for learned sessions, which cannot be found again if they are lost.
	learnedGap = 25 * time.Millisecond
	// minJournal is the size in bytes up to which a journal is not compacted.
	minJournal = 1 << 20
)

// files pass remembered keys to the next process. A balancer without peers has no other source for
// them. The journal has only this balancer's changes, because each peer saves its own.
type files struct {
	full    *atomicfile.State // one savedChoices with all keys
	journal *atomicfile.State // one savedChoices a line, with later changes

	mu       sync.Mutex // serializes writes, and guards unsynced
	unsynced bool       // the journal has lines that survive a crash of the process, but not one of the machine
}

func newFiles(dir string, unsaved *atomicfile.Backlog, log *slog.Logger) *files {
	file := func(name string) *atomicfile.State {
		return &atomicfile.State{Dir: dir, Name: name, Backlog: unsaved, Log: log,
			LoadFailed: "cannot read the remembered keys; they may move to other nodes",
			SaveFailed: "cannot save the remembered keys for the next start"}
	}
	return &files{full: file("choices"), journal: file("choices.journal")}
}

func sizeOf(s *atomicfile.State) int64 {
	info, err := os.Stat(s.Path())
	if err != nil {
		return 0
	}
	return info.Size()
}

// savedChoices is the format of both files.
type savedChoices struct {
	Saved time.Time `json:"saved"`
	Pools [][]byte  `json:"pools"` // each an encoded keymemory.Batch; a pool may have several
}

// memoriesToSave returns the memories of all pools, or none without a state directory.
func (k *Keys) memoriesToSave() (all []keymemory.Memory) {
	if k.o.State != "" && k.o.Snapshot.Load() != nil {
		k.withSharer(func(s *keymemory.Sharer, _ mono.Time) { all = s.Memories() })
	}
	return all
}

// Save writes all keys that pools remember.
func (k *Keys) Save(context.Context) {
	if len(k.memoriesToSave()) == 0 {
		return
	}
	k.mu.Lock()
	k.savedAt = time.Now()
	k.mu.Unlock()
	k.files.mu.Lock()
	defer k.files.mu.Unlock()
	k.compact()
}

// keepJournal saves changes until ctx is done.
func (k *Keys) keepJournal(ctx context.Context) {
	timer := k.o.Activity.NewTimer(saveEvery)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			k.saveChanges()
			k.files.sync()
			timer.Prompt = len(k.memoriesToSave()) > 0
			timer.Next(false)
		case <-k.learned:
			k.hasLearned.Store(false)
			k.saveChanges()
			select {
			case <-ctx.Done():
			case <-time.After(learnedGap):
			}
		}
	}
}

// Learned reports that a node has issued a session. It does not block.
func (k *Keys) Learned() {
	if !k.hasLearned.Load() && k.hasLearned.CompareAndSwap(false, true) {
		k.learned <- struct{}{} // empty, because hasLearned was not set
	}
}

// saveChanges appends the changed keys to the journal. It compacts a journal that has outgrown the
// full file, so that the cost stays in proportion to the changes.
func (k *Keys) saveChanges() {
	f := k.files
	f.mu.Lock()
	defer f.mu.Unlock()
	if k.awaitsSuccessor() || k.successor.Load() != nil {
		return // the successor gets the changes, and owns the files
	}
	memories := k.memoriesToSave()
	changes := savedChoices{Saved: time.Now()}
	for _, m := range memories {
		if b := m.TakeUnsaved(mono.Of(changes.Saved)); b.Len() > 0 {
			changes.Pools = append(changes.Pools, b.Encode())
		}
	}
	if changes.Pools == nil {
		return
	}
	// After a failed append, only the full file can get the changes.
	if f.appendLine(changes) != nil || sizeOf(f.journal) > max(minJournal, sizeOf(f.full)) {
		k.compact()
	}
}

// appendLine writes the line break first, so that a partial write cannot damage the next line.
func (f *files) appendLine(changes savedChoices) error {
	line, _ := json.Marshal(changes) // bytes and the current time always marshal
	file, err := os.OpenFile(f.journal.Path(), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(append([]byte{'\n'}, line...))
	f.unsynced = true
	return errors.Join(err, file.Close())
}

// sync flushes the journal to the disk. It does so without the lock, and reports a failure.
func (f *files) sync() {
	f.mu.Lock()
	needed := f.unsynced
	f.unsynced = false
	f.mu.Unlock()
	if !needed {
		return
	}
	if file, err := os.OpenFile(f.journal.Path(), os.O_WRONLY, 0); err == nil { // a compaction may have removed it
		f.journal.Report(errors.Join(file.Sync(), file.Close()))
	}
}

// compact replaces the full file, and removes the journal. The caller holds files.mu.
func (k *Keys) compact() {
	f := k.files
	err := f.full.WriteWith(func(w io.Writer) error { return writeAll(w, k.memoriesToSave()) })
	if err == nil {
		if err = os.Remove(f.journal.Path()); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	f.full.Report(err)
}

// writeAll writes a savedChoices batch by batch. json.Marshal would hold several copies of all keys.
func writeAll(to io.Writer, memories []keymemory.Memory) error {
	now := time.Now()
	w := bufio.NewWriter(to) // keeps the first error for Flush
	fmt.Fprintf(w, `{"saved":%q,"pools":[`, now.Format(time.RFC3339Nano))
	comma := ""
	for _, m := range memories {
		for b := range m.Batches(mono.Of(now)) {
			if _, err := fmt.Fprintf(w, `%s"%s"`, comma, base64.StdEncoding.EncodeToString(b.Encode())); err != nil {
				return err
			}
			comma = ","
		}
	}
	w.WriteString("]}")
	return w.Flush()
}

// load restores the keys of both files. It holds one batch or one line at a time, because the files may
// be larger than the memory. It skips the journal's damaged lines, and logs the first.
func (k *Keys) load() {
	k.files.full.Stream(k.restore)
	k.files.journal.Stream(func(r io.Reader) (first error) {
		lines := bufio.NewScanner(r)
		lines.Buffer(nil, math.MaxInt)
		for lines.Scan() {
			if line := bytes.TrimSpace(lines.Bytes()); len(line) > 0 {
				first = cmp.Or(first, k.restore(bytes.NewReader(line)))
			}
		}
		return cmp.Or(first, lines.Err())
	})
}

// restore merges a savedChoices into the pools of the current snapshot. The time always comes
// before the pools.
func (k *Keys) restore(r io.Reader) error {
	d := json.NewDecoder(r)
	var saved time.Time
	_, err := d.Token() // the opening brace
	for err == nil && d.More() {
		var name json.Token
		switch name, err = d.Token(); {
		case err != nil:
		case name == "saved":
			err = d.Decode(&saved)
		case name == "pools":
			err = k.restorePools(d, saved)
		default:
			err = d.Decode(new(json.RawMessage))
		}
	}
	if err == nil {
		_, err = d.Token() // fails if the file is cut off
	}
	return err
}

func (k *Keys) restorePools(d *json.Decoder, saved time.Time) error {
	if open, err := d.Token(); err != nil || open == nil {
		return err
	}
	for d.More() {
		var encoded []byte
		if err := d.Decode(&encoded); err != nil {
			return err
		}
		batch, err := keymemory.Decode(encoded)
		if err != nil {
			return err
		}
		k.withSharer(func(s *keymemory.Sharer, now mono.Time) {
			if m, ok := s.Memory(batch.Pool); ok {
				m.Merge(batch, time.Since(saved), now)
			}
		})
	}
	_, err := d.Token()
	return err
}
