package e2e

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// smallDisk returns a directory, and a function that fills or frees its file system.
func smallDisk(t *testing.T) (dir string, setFull func(bool)) {
	dir = shortDir(t)
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=1m,mode=700"); err != nil {
		missing(t, "cannot mount a tmpfs: "+err.Error())
	}
	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
	return dir, func(full bool) {
		ballast := filepath.Join(dir, "ballast")
		if !full {
			os.Remove(ballast)
		} else if os.WriteFile(ballast, make([]byte, 1<<20), 0o600) == nil {
			t.Fatal("the disk is not full")
		}
	}
}
