package watch

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// watchDirectories watches the directories that files currently depend on, and removes watches that
// are no longer needed. A directory that cannot be watched is covered by polling, and each poll
// retries the watch.
func (w *Watcher) watchDirectories(notices *notifier, files, before []string) []string {
	dirs := allDirectories(files)
	for _, d := range before {
		if !slices.Contains(dirs, d) {
			notices.Remove(d)
		}
	}
	for {
		for _, d := range dirs {
			// Add the watch every time, because a recreated directory has none.
			if err := notices.Add(d); err != nil && !slices.Contains(before, d) {
				w.log.Warn("cannot watch directory; polling for changes instead", "dir", d, "err", err, "poll", w.poll)
			}
		}
		// A directory created between the scan and Add produced no event, so scan again.
		now := allDirectories(files)
		if !slices.ContainsFunc(now, func(d string) bool { return !slices.Contains(dirs, d) }) {
			return dirs
		}
		before = dirs
		dirs = slices.Compact(slices.Sorted(slices.Values(append(now, dirs...))))
	}
}

func allDirectories(files []string) (dirs []string) {
	for _, f := range files {
		dirs = append(dirs, directories(f)...)
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// maxLinks is the maximum number of symlinks in a path, the same as in Linux.
const maxLinks = 40

// directories returns the real directories in which a change to file produces an event: those that
// contain a symlink on its path, and the one that contains the final target. If the path does not
// exist yet, the result ends with the last existing directory, where the next component will be
// created. A file that is mounted by itself stands in for its directory, which gets no events for it.
func directories(file string) (dirs []string) {
	path, err := filepath.Abs(file)
	if err != nil {
		return nil // without a working directory the file cannot be read either
	}
	at := string(filepath.Separator)
	ahead := strings.Split(path, string(filepath.Separator))
	for links := 0; len(ahead) > 0; {
		name := ahead[0]
		ahead = ahead[1:]
		next := filepath.Join(at, name) // at contains no symlink, so ".." resolves correctly
		if next == at {
			continue
		}
		info, err := os.Lstat(next)
		switch {
		case err != nil:
			return append(dirs, at)
		case info.Mode().Type() == fs.ModeSymlink:
			to, err := os.Readlink(next)
			links++
			if err != nil || links > maxLinks {
				return append(dirs, at)
			}
			dirs = append(dirs, at)
			if filepath.IsAbs(to) {
				at = string(filepath.Separator)
			}
			ahead = append(strings.Split(to, string(filepath.Separator)), ahead...)
		case len(ahead) == 0 && isMountPoint(next):
			return append(dirs, next)
		case len(ahead) == 0:
			return append(dirs, at)
		default:
			at = next
		}
	}
	return append(dirs, at)
}
