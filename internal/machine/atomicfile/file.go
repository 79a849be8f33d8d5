// Package atomicfile replaces a file whole or not at all.
package atomicfile

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
)

// Replace gives a file new contents, for its owner alone. A crash or a full disk leaves the old ones or the new ones, never a part.
func Replace(file string, text []byte) error {
	if was, err := os.ReadFile(file); err == nil && bytes.Equal(was, text) {
		return nil
	}
	f, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".new-*") // with mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // fails once it was renamed
	_, err = f.Write(text)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), file)
}
