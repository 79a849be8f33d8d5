package atomicfile

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
)

// State is a file that passes state to the next process. Its loss is never fatal, so Load and Save
// log their errors instead of returning them. Its methods may be called concurrently; the caller
// must order writes whose order matters.
type State struct {
	Dir  string // if empty, nothing is loaded or saved
	Name string
	// MakeDir creates Dir, with access for the owner only, if it is missing at a write.
	MakeDir bool

	Log        *slog.Logger
	LoadFailed string // the warning for a file that is unreadable or damaged; "" logs nothing
	SaveFailed string // the warning for the first of consecutive failed writes

	failing atomic.Bool
}

// Load passes the file's contents to decode, and reports whether that succeeded. A missing file is
// normal at the first start, and is not logged.
func (s *State) Load(decode func([]byte) error) bool {
	if s.Dir == "" {
		return false
	}
	file := filepath.Join(s.Dir, s.Name)
	ok, err := Read(file, decode)
	s.reportLoad(file, err)
	return ok
}

// Stream is like Load for contents that are too large to hold in memory.
func (s *State) Stream(decode func(io.Reader) error) {
	if s.Dir == "" {
		return
	}
	file := filepath.Join(s.Dir, s.Name)
	f, err := os.Open(file)
	if err == nil {
		err = errors.Join(decode(f), f.Close())
	}
	s.reportLoad(file, err)
}

func (s *State) reportLoad(file string, err error) {
	if err != nil && !errors.Is(err, fs.ErrNotExist) && s.LoadFailed != "" {
		s.Log.Warn(s.LoadFailed, "file", file, "error", err)
	}
}

// LoadJSON returns the value in a file of JSON. If there is no usable file, it returns the zero
// value and false, never a partly decoded value.
func LoadJSON[T any](s *State) (T, bool) {
	var value, zero T
	if !s.Load(func(text []byte) error { return json.Unmarshal(text, &value) }) {
		return zero, false
	}
	return value, true
}

// Save calls Write, and logs a failure.
func (s *State) Save(text []byte) {
	if s.Dir != "" {
		s.Report(s.Write(text))
	}
}

// SaveJSON saves value as JSON.
func (s *State) SaveJSON(value any) {
	if s.Dir == "" {
		return
	}
	text, err := json.Marshal(value)
	if err == nil {
		err = s.Write(text)
	}
	s.Report(err)
}

// Write replaces the file as [Replace] does, except that it creates no file for an empty text.
func (s *State) Write(text []byte) error {
	if s.Dir == "" {
		return errors.New("there is no state directory")
	}
	file := filepath.Join(s.Dir, s.Name)
	if len(text) == 0 {
		if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	}
	if s.MakeDir {
		if err := os.MkdirAll(s.Dir, 0o700); err != nil {
			return err
		}
	}
	return Replace(file, text)
}

// Report takes the result of a write, and logs the first of consecutive failures.
func (s *State) Report(err error) {
	if wasFailing := s.failing.Swap(err != nil); err != nil && !wasFailing {
		s.Log.Warn(s.SaveFailed, "error", err)
	}
}
