package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// SyncDir makes the changes to a directory's entries survive a power cut. It does nothing where that is impossible: some
// network file systems cannot flush a directory, and this user may be allowed to write it but not to open it.
func SyncDir(dir string) error {
	if err := syncDir(dir); !IsRefusal(err) {
		return err
	}
	return nil
}

// CanSyncDir reports whether SyncDir has an effect on dir.
func CanSyncDir(dir string) bool { return !IsRefusal(syncDir(dir)) }

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// IsRefusal reports whether an error of a flush means that the file or directory can never be flushed. Old CIFS mounts
// give EINVAL, and virtiofs gives EBADF.
func IsRefusal(err error) bool {
	refusals := []error{syscall.EINVAL, syscall.EBADF, errors.ErrUnsupported, fs.ErrPermission}
	return slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) })
}

// MkdirAll is like [os.MkdirAll], and the new directories survive a power cut.
func MkdirAll(dir string, mode fs.FileMode) error {
	var created []string
	for path := filepath.Clean(dir); path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		created = append(created, path)
	}
	if err := os.MkdirAll(dir, mode); err != nil {
		return err
	}
	for _, path := range created {
		if err := SyncDir(filepath.Dir(path)); err != nil {
			return err
		}
	}
	return nil
}
