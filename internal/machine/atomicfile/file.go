// Package atomicfile replaces the contents of a file atomically, and loads and saves the files that
// pass state to the next process.
package atomicfile

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
)

// Replace writes text to file, with access for the owner only. After a crash or a full disk, the
// file has either the old or the new contents, never a partial write. Once Replace has returned, the
// new contents survive a power cut. A file that already has these contents is not written.
func Replace(file string, text []byte) error {
	if was, err := os.ReadFile(file); err == nil && bytes.Equal(was, text) {
		return nil
	}
	return ReplaceWith(file, Text(text))
}

// ReplaceWith is like Replace for contents that are too large to hold in memory. It always writes.
func ReplaceWith(file string, write Contents) error {
	f, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".new-*") // with mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // fails harmlessly after the rename
	if err = errors.Join(write(f), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), file); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(file))
}
