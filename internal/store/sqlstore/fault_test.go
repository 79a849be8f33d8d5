package sqlstore

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"roost/internal/store"
)

func TestLockedStoreReportsLockedAndRecovers(t *testing.T) {
	t.Parallel()
	s := fresh(t)
	save(t, s, 1)
	other := raw(t, s.path)
	if _, err := other.Exec("BEGIN EXCLUSIVE"); err != nil {
		t.Fatal(err)
	}
	_, err := s.Load(t.Context())
	wantError(t, err, s, store.Locked, "stop it")
	wantError(t, s.Save(t.Context(), edits(1, 3), edits(2, 3)), s, store.Locked)
	wantError(t, publish(t.Context(), s, []byte("t")), s, store.Locked)

	start := time.Now()
	_, err = Open(t.Context(), s.path)
	wantError(t, err, s, store.Locked)
	if took := time.Since(start); took < lockWait || took > time.Minute { // the upper bound only guards against a hang
		t.Errorf("Open gave up after %v, want %v", took, lockWait)
	}
	if _, err := other.Exec("ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	wantRevision(t, s, 1)
	save(t, s, 2)
	wantRevision(t, s, 2)
}

func TestExternalReaderBlocksOnlySaves(t *testing.T) {
	t.Parallel()
	s := fresh(t)
	save(t, s, 1)
	other := raw(t, s.path)
	if _, err := other.Exec("BEGIN; SELECT * FROM roost_edits"); err != nil {
		t.Fatal(err)
	}
	wantError(t, s.Save(t.Context(), edits(1, 3), edits(2, 3)), s, store.Locked)
	wantRevision(t, s, 1)
	if _, err := other.Exec("COMMIT"); err != nil {
		t.Fatal(err)
	}
	save(t, s, 2)
}

func TestSaveWaitsForLockRelease(t *testing.T) {
	t.Parallel()
	s := fresh(t)
	s.wait = time.Minute
	other := raw(t, s.path)
	if _, err := other.Exec("BEGIN EXCLUSIVE"); err != nil {
		t.Fatal(err)
	}
	released := make(chan error, 1)
	time.AfterFunc(100*time.Millisecond, func() {
		_, err := other.Exec("ROLLBACK")
		released <- err
	})
	save(t, s, 1)
	if err := <-released; err != nil {
		t.Fatal(err)
	}
}

func TestWaitingForALockEndsWithTheContext(t *testing.T) {
	t.Parallel()
	s := fresh(t)
	s.wait = time.Hour
	other := raw(t, s.path)
	if _, err := other.Exec("BEGIN EXCLUSIVE"); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if err := s.Save(ctx, nil, edits(1, 3)); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), s.path) {
		t.Errorf("Save = %v, want DeadlineExceeded with the file's path", err)
	}
	ctx, cancel = context.WithCancel(t.Context())
	first, second := make(chan error), make(chan error)
	go func() { _, err := s.Load(ctx); first <- err }()
	go func() { _, err := s.Peek(ctx); second <- err }() // one of the two calls queues behind the other
	cancel()
	for _, c := range []chan error{first, second} {
		if err := <-c; !errors.Is(err, context.Canceled) {
			t.Errorf("canceled Load or Peek = %v, want Canceled", err)
		}
	}
}

// A call that is blocked on a hung disk cannot be interrupted.
func TestCallsEndWithTheirContextsWhileTheDiskHangs(t *testing.T) {
	t.Parallel()
	s := fresh(t)
	hang := make(chan struct{})
	begun := make(chan struct{})
	ctx, cancel := context.WithCancel(t.Context())
	first := make(chan error)
	go func() {
		first <- s.do(ctx, write, "hang", func(context.Context, querier) error {
			close(begun)
			<-hang
			return nil
		})
	}()
	<-begun
	cancel()
	if err := <-first; !errors.Is(err, context.Canceled) {
		t.Errorf("the hung call returned %v, want Canceled", err)
	}
	ctx, cancel = context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := s.Save(ctx, nil, edits(1, 3)); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Save behind the hung call = %v, want DeadlineExceeded", err)
	}
	close(hang)
	save(t, s, 1)
	wantRevision(t, s, 1)
}

// The store must not mistake its own rollback for another process's lock.
func TestCanceledWriteIsRolledBackBeforeTheNextCall(t *testing.T) {
	t.Parallel()
	s := fresh(t)
	s.wait = 0
	for range 20 {
		ctx, cancel := context.WithCancel(t.Context())
		err := s.do(ctx, write, "change the revision", func(ctx context.Context, tx querier) error {
			defer runtime.Gosched() // gives database/sql the chance to see the cancellation first
			defer cancel()
			return s.exec(ctx, tx, "UPDATE roost_store SET revision = 7")
		})
		if !errors.Is(err, context.Canceled) {
			t.Fatalf("the canceled write returned %v, want Canceled", err)
		}
		wantRevision(t, s, 0)
	}
}

func TestInterruptedSaveIsAtomic(t *testing.T) {
	t.Parallel()
	s := fresh(t)
	const n = 400
	now := edits(1, n)
	if err := s.Save(t.Context(), nil, now); err != nil {
		t.Fatal(err)
	}
	broken := 0
	for i := range 30 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*time.Millisecond)
		next := edits(now.Rev+1, n)
		err := s.Save(ctx, now, next)
		cancel()
		e, loadErr := s.Load(t.Context())
		if loadErr != nil {
			t.Fatal(loadErr)
		}
		rev, wrong := revOf(e, n)
		switch {
		case wrong != nil:
			t.Fatal(wrong)
		case err == nil && rev == next.Rev:
			now = next
		case errors.Is(err, context.DeadlineExceeded) && rev == now.Rev:
			broken++
		case errors.Is(err, context.DeadlineExceeded) && rev == next.Rev: // committed after the caller gave up
			now = next
		default:
			t.Fatalf("Save = %v and the revision is %d; want revision %d, or %d after a timeout", err, rev, next.Rev, now.Rev)
		}
	}
	if broken == 0 {
		t.Error("no save was interrupted, so the test checked nothing")
	}
}

func TestFullStoreReportsFullAndLosesNothing(t *testing.T) {
	t.Parallel()
	s := fresh(t)
	save(t, s, 1)
	info, err := os.Stat(s.path)
	if err != nil {
		t.Fatal(err)
	}
	full := newFileStore(s.path, fmt.Sprintf("max_page_count(%d)", info.Size()/4096))
	defer full.Close()
	full.id = s.id
	wantError(t, publish(t.Context(), full, make([]byte, 100_000)), s, store.Full, "free some")
	wantError(t, full.Save(t.Context(), edits(1, 3), edits(2, 3000)), s, store.Full)
	wantRevision(t, full, 1)
	save(t, s, 2)
	wantRevision(t, full, 2)
}

// damages returns functions that each corrupt a store's file in a different way.
func damages(t *testing.T) map[string]func(path string) error {
	other := raw(t, filepath.Join(t.TempDir(), "other.db"))
	if _, err := other.Exec("CREATE TABLE apps (id); PRAGMA user_version = 1"); err != nil {
		t.Fatal(err)
	}
	var otherPath string
	if err := other.QueryRow("SELECT file FROM pragma_database_list").Scan(&otherPath); err != nil {
		t.Fatal(err)
	}
	scribble := func(from, n int64) func(string) error {
		return func(path string) error {
			f, err := os.OpenFile(path, os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			b := make([]byte, n)
			rand.Read(b)
			_, err = f.WriteAt(b, from)
			return errors.Join(err, f.Close())
		}
	}
	d := map[string]func(string) error{
		"truncated to zero":       func(path string) error { return os.Truncate(path, 0) },
		"truncated in the header": func(path string) error { return os.Truncate(path, 50) },
		"truncated to a page":     func(path string) error { return os.Truncate(path, 4096) },
		"truncated by a byte":     func(path string) error { return os.Truncate(path, size(t, path)-1) },
		"a text":                  func(path string) error { return os.WriteFile(path, []byte("state: /var/lib/roost\n"), 0o600) },
		"another database":        func(path string) error { return copyFile(otherPath, path) },
		"noise":                   func(path string) error { return scribble(0, size(t, path))(path) },
		"noise in the header":     scribble(0, 100),
	}
	for page := range int64(4) { // of the schema, the store, the edits, the tables
		d[fmt.Sprintf("noise in page %d", page+1)] = scribble(4096*page, 4096)
	}
	return d
}

func size(t *testing.T, path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Size()
}

func copyFile(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, b, 0o600)
}

func TestDamagedFileDoesNotOpen(t *testing.T) {
	t.Parallel()
	for name, damage := range damages(t) {
		s := fresh(t)
		save(t, s, 1)
		s.Close()
		if err := damage(s.path); err != nil {
			t.Fatal(err)
		}
		before, err := os.ReadFile(s.path)
		if err != nil {
			t.Fatal(err)
		}
		again, err := Open(t.Context(), s.path)
		if err == nil {
			again.Close()
			t.Errorf("%s: Open succeeded, want Corrupt", name)
			continue
		}
		wantError(t, err, s, store.Corrupt, "restore a backup")
		t.Logf("%s: %v", name, err)
		if after, _ := os.ReadFile(s.path); !bytes.Equal(before, after) {
			t.Errorf("%s: Open modified the damaged file", name)
		}
	}
}

func TestOpenStoreDetectsCorruptionAndRepair(t *testing.T) {
	t.Parallel()
	for name, damage := range damages(t) {
		s := fresh(t)
		save(t, s, 1)
		if err := publish(t.Context(), s, []byte("table")); err != nil {
			t.Fatal(err)
		}
		whole, err := os.ReadFile(s.path)
		if err != nil {
			t.Fatal(err)
		}
		if err := damage(s.path); err != nil {
			t.Fatal(err)
		}
		_, loadErr := s.Load(t.Context())
		_, tablesErr := published(t.Context(), s)
		if loadErr == nil && tablesErr == nil {
			t.Errorf("%s: Load and Published succeeded, want Corrupt from at least one", name)
		}
		for _, err := range []error{loadErr, tablesErr} {
			if err != nil {
				wantError(t, err, s, store.Corrupt, "restore a backup")
			}
		}
		if err := os.WriteFile(s.path, whole, 0o600); err != nil {
			t.Fatal(err)
		}
		wantRevision(t, s, 1)
		save(t, s, 2)
	}
}

func TestNewerSchemaIsRefusedAtOpenAndLater(t *testing.T) {
	t.Parallel()
	s := fresh(t)
	save(t, s, 1)
	other := raw(t, s.path)
	bump := func(by int) {
		if _, err := other.Exec("UPDATE roost_store SET version = ?", len(schema())+by); err != nil {
			t.Fatal(err)
		}
	}
	bump(1)
	_, err := Open(t.Context(), s.path)
	wantError(t, err, s, store.Newer, "version 2", "run that version")
	_, err = s.Load(t.Context())
	wantError(t, err, s, store.Newer)
	_, err = published(t.Context(), s)
	wantError(t, err, s, store.Newer)
	wantError(t, s.Save(t.Context(), edits(1, 3), edits(2, 3)), s, store.Newer)
	wantError(t, publish(t.Context(), s, nil), s, store.Newer)
	bump(0)
	wantRevision(t, s, 1)
	save(t, s, 2)
}

func TestRecordsOfANewerVersionAreRefusedAndStay(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		kind, id, value string
		want            store.Kind
	}{
		"a kind that is unknown":  {"ban", "n", "{}", store.Newer},
		"a field that is unknown": {"weight", "n", `{"weight":1,"until":5}`, store.Newer},
		"a hold that is unknown":  {"hold", "n", `{"kind":"parked","cause":"","wall":0}`, store.Newer},
		"no JSON":                 {"weight", "n", `{"weight":`, store.Corrupt},
		"no object":               {"weight", "n", `null`, store.Corrupt},
		"two values":              {"weight", "n", `{"weight":1}{"weight":2}`, store.Corrupt},
		"a weight too large":      {"weight", "n", `{"weight":5000000000}`, store.Corrupt},
		"a pin of another key":    {"pin", "n", `{"key":"k","homes":1}`, store.Corrupt},
	} {
		s := fresh(t)
		save(t, s, 1)
		other := raw(t, s.path)
		if _, err := other.Exec("INSERT INTO roost_edits VALUES (?, 'p', ?, ?)", c.kind, c.id, c.value); err != nil {
			t.Fatal(err)
		}
		_, err := s.Load(t.Context())
		wantError(t, err, s, c.want, c.kind+` "n" of pool "p"`)
		t.Logf("%s: %v", name, err)
		if err := s.Save(t.Context(), edits(1, 3), edits(2, 3)); err != nil { // unknown records do not block a save
			t.Error(err)
		}
		var n int
		if err := other.QueryRow("SELECT count(*) FROM roost_edits WHERE kind = ? AND name = 'n'", c.kind).Scan(&n); err != nil || n != 1 {
			t.Errorf("%s: %d such records after Save, error %v; want 1", name, n, err)
		}
		if _, err := other.Exec("DELETE FROM roost_edits WHERE kind = ? AND name = 'n'", c.kind); err != nil {
			t.Fatal(err)
		}
		wantRevision(t, s, 2)
	}
}

func TestDeletedOrReplacedFileIsDetected(t *testing.T) {
	t.Parallel()
	s := fresh(t)
	stranger := fresh(t)
	save(t, s, 1)
	backup := s.path + ".backup"
	if err := copyFile(s.path, backup); err != nil {
		t.Fatal(err)
	}
	save(t, s, 2)
	aside := s.path + ".aside"
	if err := os.Rename(s.path, aside); err != nil {
		t.Fatal(err)
	}
	_, err := s.Load(t.Context())
	wantError(t, err, s, store.Unavailable, "gone", "put it back")
	wantError(t, s.Save(t.Context(), edits(2, 3), edits(3, 3)), s, store.Unavailable, "gone")
	if _, err := os.Stat(s.path); err == nil {
		t.Fatal("Save recreated the missing file")
	}

	if err := os.Mkdir(s.path, 0o700); err != nil {
		t.Fatal(err)
	}
	_, err = s.Load(t.Context())
	wantError(t, err, s, store.Unavailable)
	if err := os.Remove(s.path); err != nil {
		t.Fatal(err)
	}

	if err := os.Rename(stranger.path, s.path); err != nil {
		t.Fatal(err)
	}
	_, err = s.Load(t.Context())
	wantError(t, err, s, store.Unavailable, "a different store", "restart")
	wantError(t, publish(t.Context(), s, nil), s, store.Unavailable, "a different store")

	if err := os.Rename(backup, s.path); err != nil {
		t.Fatal(err)
	}
	wantError(t, s.Save(t.Context(), edits(2, 3), edits(3, 3)), s, store.Conflict, "the store is at change 1")
	wantRevision(t, s, 1) // a backup is the same store

	if err := os.Rename(aside, s.path); err != nil {
		t.Fatal(err)
	}
	wantRevision(t, s, 2)
	save(t, s, 3)
}

func TestOpenFailsOnUnusablePath(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for path, words := range map[string]string{
		dir:                             "not a regular file",
		filepath.Join(file, "roost.db"): "not a directory",
		filepath.Join(dir, strings.Repeat("n", 300)): "too long",
	} {
		s, err := Open(t.Context(), path)
		if err == nil {
			s.Close()
			t.Errorf("Open(%s) succeeded, want an error containing %q", path, words)
			continue
		}
		wantError(t, err, &database{pool: newFilePool("", path, url.Values{})}, store.Unavailable, words)
	}
}
