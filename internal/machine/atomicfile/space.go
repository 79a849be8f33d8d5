package atomicfile

import (
	"errors"
	"os"
	"syscall"
)

// freeSpace returns the number of bytes that this process may still write to the disk of dir.
func freeSpace(dir string) (bytes uint64, known bool) {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(dir, &disk); err != nil || disk.Blocks == 0 { // some file systems report no size
		return 0, false
	}
	blocks := disk.Bavail
	if os.Geteuid() == 0 {
		blocks = disk.Bfree // includes the blocks that are reserved for root
	}
	return blocks * uint64(disk.Bsize), true
}

// fits reports whether contents has at most size bytes.
func fits(contents Contents, size uint64) bool {
	return !errors.Is(contents(&limitedDiscard{left: size}), syscall.ENOSPC)
}

// limitedDiscard discards a number of bytes, and then fails like a full disk.
type limitedDiscard struct{ left uint64 }

func (w *limitedDiscard) Write(p []byte) (int, error) {
	if uint64(len(p)) > w.left {
		return 0, syscall.ENOSPC
	}
	w.left -= uint64(len(p))
	return len(p), nil
}
