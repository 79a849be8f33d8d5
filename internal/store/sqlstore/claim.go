package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"roost/internal/machine/atomicfile"
	"roost/internal/store"
)

// maxOwner is the maximum number of bytes read from the lock file.
const maxOwner = 4096

// Claim reserves a SQLite file for one balancer. It is a kernel lock on a file next to the
// database, so a crash leaves no stale claim. Programs that only inspect the database need no
// claim, and released balancers do not check for one.
//
// The database itself cannot carry the lock. A process loses SQLite's locks when it closes any
// descriptor of the file, and on NFS flock is the same kind of lock.
type Claim struct {
	path  string // path of the database
	owner string

	mu   sync.Mutex
	file *os.File // nil while the claim is released
}

// ClaimFile claims the database at path. owner describes the caller in lines of text. If another
// process holds the claim, ClaimFile retries for up to lockWait. It then returns an error of kind
// [store.Locked], with the holder's description in taken.
func ClaimFile(ctx context.Context, path, owner string) (c *Claim, taken string, err error) {
	c = &Claim{path: path, owner: owner}
	end := time.NewTimer(lockWait)
	defer end.Stop()
	for {
		err := c.Take()
		if !errors.Is(err, store.Locked) {
			return c, "", err
		}
		taken := Owner(path)
		again := time.NewTimer(lockPoll)
		select {
		case <-again.C:
			continue
		case <-end.C:
		case <-ctx.Done():
		}
		again.Stop()
		return nil, taken, err
	}
}

// Take acquires the claim again after Release.
func (c *Claim) Take() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.file != nil {
		return nil
	}
	if err := atomicfile.MkdirAll(filepath.Dir(c.path), 0o700); err != nil {
		return c.storeError(err)
	}
	f, err := os.OpenFile(lockFile(c.path), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return c.storeError(err)
	}
	for {
		err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err != syscall.EINTR {
			break
		}
	}
	if err != nil {
		f.Close()
		return c.storeError(err)
	}
	c.file = f
	if f.Truncate(0) == nil { // on a full disk the file stays empty, so errors name no owner
		f.WriteAt([]byte(c.owner), 0)
	}
	return nil
}

// Release releases the claim, so that another process can take it.
func (c *Claim) Release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.file != nil {
		c.file.Close()
		c.file = nil
	}
}

func (c *Claim) storeError(err error) error {
	kind := kindOf(err)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		kind = store.Locked
		err = errors.New("in use by another balancer")
	}
	return &store.Error{Kind: kind, Store: "store " + c.path, Err: fmt.Errorf("lock: %w", err)}
}

// Owner returns the description of the last process that claimed the database, or "" if there was
// none.
func Owner(path string) string {
	f, err := os.Open(lockFile(path))
	if err != nil {
		return ""
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxOwner))
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(text))
}

// lockFile returns the path of the lock file. The file is never removed, because another process
// may have just opened it.
func lockFile(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	return path + ".lock"
}
