package cli

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/tenants"
)

// moveJournal is the file in which the moves of one tenant store their tenants.Journal, as lines of JSON. The last complete
// line counts. The file is locked, and the programs of a move inherit the lock. So after a crash of the command, the next run
// waits for the script, which could otherwise overwrite the new copy when it is in use.
type moveJournal struct {
	file   *os.File
	last   tenants.Journal
	isUsed bool // it has a line
}

// userStateDir returns the directory for this user's state of Roost, or "" if the environment names none.
func userStateDir() string {
	if dir := os.Getenv("XDG_STATE_HOME"); filepath.IsAbs(dir) {
		return filepath.Join(dir, "roost")
	}
	if home := os.Getenv("HOME"); filepath.IsAbs(home) {
		return filepath.Join(home, ".local", "state", "roost")
	}
	return ""
}

// openMoveJournal locks and reads a tenant's journal. It calls onWait if it has to wait for the lock.
func openMoveJournal(ctx context.Context, pool core.PoolID, tenant string, onWait func()) (*moveJournal, error) {
	dir := userStateDir()
	if dir == "" {
		return nil, errors.New("a move needs a directory for its journal; set HOME or XDG_STATE_HOME")
	}
	dir = filepath.Join(dir, "moves")
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the directory for the journal of the move: %w", err)
	}
	path := filepath.Join(dir, fmt.Sprintf("%x", sha256.Sum256([]byte(string(pool)+"\n"+tenant))))
	for tries := 0; ; tries++ {
		f, err := tryLock(path)
		if err != nil {
			return nil, fmt.Errorf("open the journal of the move: %w", err)
		}
		if f != nil {
			return readMoveJournal(f)
		}
		if tries == 0 {
			onWait()
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("%q was not held, because the command was interrupted; another program has locked %s", tenant, path)
		case <-time.After(askForHoldEvery):
		}
	}
}

// tryLock returns the locked file at path, or nil if another process has the lock, or has just removed the file.
func tryLock(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, nil
		}
		return nil, err
	}
	locked, lockedErr := f.Stat()
	named, namedErr := os.Stat(path)
	if lockedErr != nil || namedErr != nil || !os.SameFile(locked, named) {
		f.Close()
		return nil, lockedErr
	}
	return f, nil
}

func readMoveJournal(f *os.File) (*moveJournal, error) {
	text, err := io.ReadAll(f)
	if err == nil {
		err = atomicfile.SyncDir(filepath.Dir(f.Name()))
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("read the journal of the move: %w", err)
	}
	j := &moveJournal{file: f, isUsed: len(text) > 0}
	for line := range bytes.Lines(text) {
		var entry tenants.Journal
		if json.Unmarshal(line, &entry) == nil { // a crash may have cut a line, before anything depended on it
			j.last = entry
		}
	}
	return j, nil
}

// store returns once the disk has entry.
func (j *moveJournal) store(entry tenants.Journal) error {
	text, _ := json.Marshal(entry) // cannot fail for this type
	j.isUsed = true
	_, err := j.file.Write(append([]byte{'\n'}, text...))
	if err == nil {
		err = j.file.Sync()
	}
	if err != nil {
		return fmt.Errorf("write the journal of the move: %w; run this command again, because the tenant may be held", err)
	}
	return nil
}

// close unlocks the journal. After a failure it keeps the file, even without an open hold, because programs that the script
// has started may still have the lock.
func (j *moveJournal) close(last tenants.Journal, hasSucceeded bool) {
	switch {
	case hasSucceeded || !j.isUsed:
		os.Remove(j.file.Name())
	case last == tenants.Journal{}:
		j.store(last) // otherwise the next run finds out the same
	}
	j.file.Close()
}
