package supervisor

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/services/supervisor/output"
)

// A host with a service for each branch removes services all the time. Their newest log files are kept within
// these limits, for a look at why a service had to go.
const (
	maxRemovedLogs    = 8
	maxRemovedLogSize = 4 * output.RotateSize
)

// ownLogName is the file in the state directory to which Start directs a supervisor's output.
const ownLogName = "supervisor.err"

func logPath(dir string, id core.ServiceID) string { return filepath.Join(dir, fileName(id)+".log") }

// pruneFiles deletes the old files of services that are no longer configured. The caller holds s.calls.
func (s *supervisor) pruneFiles() {
	inUse := map[string]bool{}
	for id := range s.services {
		inUse[fileName(id)] = true
	}
	pruneRemoved(s.o.State, inUse)
}

func pruneRemoved(dir string, inUse map[string]bool) {
	var logs []fs.FileInfo
	entries, _ := os.ReadDir(dir) // after an error, the next call deletes the rest
	for _, e := range entries {
		service, isLog := strings.CutSuffix(strings.TrimSuffix(e.Name(), ".1"), ".log")
		if !isLog || inUse[service] {
			continue
		}
		if info, err := e.Info(); err == nil {
			logs = append(logs, info)
		}
	}
	slices.SortStableFunc(logs, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	var size int64
	for n, log := range logs {
		size += log.Size()
		if n < maxRemovedLogs && size <= maxRemovedLogSize {
			continue
		}
		path := filepath.Join(dir, log.Name())
		os.Remove(path)
		if service, isCurrent := strings.CutSuffix(path, ".log"); isCurrent {
			os.Remove(service + ".traits")
		}
	}
}

// rotateOwnLog begins a new file if the outputs lead to a full ownLogName in dir. It leaves other destinations alone,
// such as the journal.
func rotateOwnLog(dir string, outputs ...*os.File) {
	current, err := outputs[0].Stat()
	if err != nil || current.Size() < output.RotateSize {
		return
	}
	path := filepath.Join(dir, ownLogName)
	if named, err := os.Stat(path); err != nil || !os.SameFile(current, named) {
		return
	}
	os.Rename(path, path+".1")
	next, err := openOwnLog(dir)
	if err != nil {
		os.Rename(path+".1", path) // so that the next call tries again
		return
	}
	defer next.Close()
	for _, f := range outputs {
		unix.Dup3(int(next.Fd()), int(f.Fd()), 0)
	}
}

func openOwnLog(dir string) (*os.File, error) {
	return os.OpenFile(filepath.Join(dir, ownLogName), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
}
