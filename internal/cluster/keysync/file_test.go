package keysync

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/machine/atomicfile"
	"roost/internal/machine/upgrade"
)

// sessionOptions is like newOptions for a pool that keeps sessions.
func sessionOptions(t *testing.T, state string) (Options, keymemory.Memory) {
	o, _ := newOptions(t, state)
	pool := &o.Snapshot.Load().Pools[0]
	pool.Settings.Keeps = core.KeepsSessions
	pool.Seal()
	m, _ := keymemory.Of(pool)
	return o, m
}

func startIn(t *testing.T, state string) (*Keys, keymemory.Memory) {
	o, m := sessionOptions(t, state)
	k := New(o)
	k.Start(t.Context())
	return k, m
}

// learn adds n sessions on node 1.
func learn(m keymemory.Memory, n int) []core.KeyHash {
	keys := make([]core.KeyHash, n)
	now := mono.Now()
	for i := range keys {
		keys[i] = core.KeyHash(rand.Uint64())
		m.Learn(keys[i], 1, now)
	}
	return keys
}

func wantSaved(t *testing.T, state string, keys []core.KeyHash) {
	t.Helper()
	_, m := startIn(t, state)
	for i, key := range keys {
		if got := nodeOf(m, key); got != 1 {
			t.Fatalf("after a restart, session %d of %d has node %d, want 1", i, len(keys), got)
		}
	}
}

func TestSessionsAreSavedWithinSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := t.TempDir()
		k, m := startIn(t, state)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		keys := learn(m, 10)
		k.Run(ctx)
		wantSaved(t, state, keys)
	})
}

func TestJournalGrowsOnlyWithChanges(t *testing.T) {
	state := t.TempDir()
	k, m := startIn(t, state)
	keys := learn(m, 60_000)
	k.saveChanges() // compacts
	full := sizeOf(k.files.full)
	k, m = startIn(t, state)
	for _, c := range []struct{ changes, maxBytes int }{{0, 0}, {100, 2300}, {0, 0}} {
		before := sizeOf(k.files.journal)
		keys = append(keys, learn(m, c.changes)...)
		k.saveChanges()
		if added := sizeOf(k.files.journal) - before; added > int64(c.maxBytes) || before > full || sizeOf(k.files.full) != full {
			t.Errorf("%d changes added %d bytes to a journal of %d; want at most %d, and no compaction due", c.changes, added, before, c.maxBytes)
		}
	}
	wantSaved(t, state, keys)
}

func TestTornLineLosesNoOtherChanges(t *testing.T) {
	state := t.TempDir()
	k, m := startIn(t, state)
	keys := learn(m, 10)
	k.saveChanges()
	learn(m, 10)
	k.saveChanges()
	if err := os.Truncate(k.files.journal.Path(), sizeOf(k.files.journal)-20); err != nil {
		t.Fatal(err)
	}
	k, m = startIn(t, state)
	keys = append(keys, learn(m, 10)...)
	k.saveChanges()
	wantSaved(t, state, keys)
}

func TestChangesOfAFailedWriteAreSavedLater(t *testing.T) {
	state := filepath.Join(t.TempDir(), "missing")
	k, m := startIn(t, state)
	k.files.full.Backlog = atomicfile.NewBacklog(nil)
	keys := learn(m, 10)
	k.saveChanges()
	if err := os.Mkdir(state, 0o700); err != nil {
		t.Fatal(err)
	}
	keys = append(keys, learn(m, 10)...)
	k.saveChanges()
	k.files.full.Backlog.Retry()
	wantSaved(t, state, keys)
}

func TestReplacedProcessWritesNoJournal(t *testing.T) {
	k, m := startIn(t, t.TempDir())
	learn(m, 10)
	k.Replaced(new(upgrade.Link))
	k.saveChanges()
	if size := sizeOf(k.files.journal); size != 0 {
		t.Errorf("the journal has %d bytes, want none", size)
	}
}

func TestFileInTheReleasedFormatOpens(t *testing.T) {
	state := t.TempDir()
	text := fmt.Appendf(nil, `{"saved":%q,"pools":["AARjaGF0ERERERER5wwt5QAAAAMAAH///////+cMLeUAAAADAAA="]}`, time.Now().Format(time.RFC3339Nano))
	if err := os.WriteFile(filepath.Join(state, "choices"), text, 0o600); err != nil {
		t.Fatal(err)
	}
	wantSaved(t, state, []core.KeyHash{firstKey, 1<<64 - 1})
}

// The file may be larger than the memory, so each batch must be merged before the rest is read.
func TestSavedKeysAreLoadedInBatches(t *testing.T) {
	_, saved := sessionOptions(t, "")
	keys := learn(saved, 50_000)
	var file bytes.Buffer
	if err := writeAll(&file, []keymemory.Memory{saved}); err != nil {
		t.Fatal(err)
	}
	k, m := startIn(t, "")
	if err := k.restore(io.LimitReader(&file, int64(file.Len())/2)); err == nil {
		t.Error("restore of half a file succeeded, want an error")
	}
	if found := m.Select(keys, mono.Now()).Len(); found < len(keys)/4 {
		t.Errorf("half of the file restored %d of %d sessions, want at least a quarter", found, len(keys))
	}
}
