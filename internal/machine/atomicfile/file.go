// Package atomicfile replaces the contents of a file atomically.
package atomicfile

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
)

// Replace writes text to file, with access for the owner only. After a crash or a full disk, the
// file has either the old or the new contents, never a partial write.
func Replace(file string, text []byte) error {
	if was, err := os.ReadFile(file); err == nil && bytes.Equal(was, text) {
		return nil
	}
	f, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".new-*") // with mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // fails harmlessly after the rename
	_, err = f.Write(text)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), file)
}
