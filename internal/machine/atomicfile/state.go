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

const dirMode = 0o700

// State is a file that passes state to the next process. Its loss is never fatal, so Load and Save
// log their errors instead of returning them. Its methods may be called concurrently; the caller
// must order writes whose order matters.
type State struct {
	Dir  string // if empty, nothing is loaded or saved
	Name string
	// MakeDir creates Dir, with access for the owner only, if it is missing at a write.
	MakeDir bool
	// Backlog, if not nil, keeps the contents while they cannot be written.
	Backlog *Backlog

	Log        *slog.Logger
	LoadFailed string // the warning for a file that is unreadable or damaged; "" logs nothing
	SaveFailed string // the warning for the first of consecutive failed writes

	failing atomic.Bool
}

// Load passes the file's contents to decode, and reports whether that succeeded. A missing file is
// normal at the first start, and is not logged.
func (s *State) Load(decode func([]byte) error) bool {
	return s.Stream(func(r io.Reader) error {
		text, err := io.ReadAll(r)
		if err != nil {
			return err
		}
		return decode(text)
	})
}

// Stream is like Load for contents that are too large to hold in memory.
func (s *State) Stream(decode func(io.Reader) error) bool {
	if s.Dir == "" {
		return false
	}
	f, err := s.Backlog.open(s.Path())
	if err == nil {
		err = errors.Join(decode(f), f.Close())
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && s.LoadFailed != "" {
		s.Log.Warn(s.LoadFailed, "file", s.Path(), "error", err)
	}
	return err == nil
}

// Path returns the path of the file.
func (s *State) Path() string { return filepath.Join(s.Dir, s.Name) }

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
	if s.Dir != "" {
		s.Report(s.WriteJSON(value))
	}
}

// WriteJSON is like SaveJSON, but returns its error.
func (s *State) WriteJSON(value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return s.Write(text)
}

// Write replaces the file as [Replace] does, except that it creates no file for an empty text.
func (s *State) Write(text []byte) error {
	if s.Dir == "" {
		return errors.New("there is no state directory")
	}
	return s.Backlog.attempt(s.Path(), Text(text), func() error { return s.replace(text) })
}

// WriteWith is like Write for contents that are too large to hold in memory. Dir must exist.
func (s *State) WriteWith(contents Contents) error {
	return s.Backlog.attempt(s.Path(), contents, func() error { return ReplaceWith(s.Path(), contents) })
}

func (s *State) replace(text []byte) error {
	file := s.Path()
	if len(text) == 0 {
		if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	}
	if s.MakeDir {
		if err := MkdirAll(s.Dir, dirMode); err != nil {
			return err
		}
	}
	return Replace(file, text)
}

// Remove deletes the file, and any contents that wait to be written to it.
func (s *State) Remove() error {
	s.Backlog.attempt(s.Path(), nil, func() error { return nil })
	if err := os.Remove(s.Path()); err != nil {
		return err
	}
	return SyncDir(s.Dir)
}

// Report takes the result of a write, and logs the first of consecutive failures.
func (s *State) Report(err error) {
	if wasFailing := s.failing.Swap(err != nil); err != nil && !wasFailing {
		s.Log.Warn(s.SaveFailed, "error", err)
	}
}
