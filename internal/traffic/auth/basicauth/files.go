package basicauth

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/format/htpasswd"
)

// retiredFor is how long a file outlasts its routes, for requests that began before the reload.
const retiredFor = time.Minute

// file holds the contents of an htpasswd file. It is immutable.
type file struct {
	text    []byte // nil if the file is unreadable or retired
	users   []htpasswd.User
	byName  map[string]htpasswd.User
	problem core.UsersProblem // its Reason is "" if there is none
	retired time.Time         // when Load first omitted the file; zero for a current file
}

func (f *file) expired() bool { return !f.retired.IsZero() && time.Since(f.retired) >= retiredFor }

// readable returns the named file, or nil if it cannot be read or is not loaded.
func (c *Checker) readable(name string) *file {
	if f := (*c.files.Load())[name]; f != nil && !f.problem.Unreadable && !f.expired() {
		return f
	}
	return nil
}

// Load reads the named files, and retires all others.
//
// Earlier contents are kept only while a file is half-written, because a change may be meant to remove a
// user. A file that cannot be read admits nobody, and an invalid line does not admit its user.
func (c *Checker) Load(names []string) {
	c.loadMu.Lock()
	defer c.loadMu.Unlock()
	c.load(names, nil)
}

// Add reads those of the named files that are not current, and leaves the others as they are.
func (c *Checker) Add(names []string) {
	c.loadMu.Lock()
	defer c.loadMu.Unlock()
	c.load(names, c.Files())
}

// Reload reads the current files again.
func (c *Checker) Reload() {
	c.loadMu.Lock()
	defer c.loadMu.Unlock()
	c.load(c.Files(), nil)
}

// load reads the named files, except that those in keep stay unchanged. It retires all others.
func (c *Checker) load(names, keep []string) {
	if len(names) > 0 && c.cache == nil {
		c.cache = newCache()
		close(c.needed)
	}
	before := *c.files.Load()
	files := map[string]*file{}
	for _, name := range keep {
		files[name] = before[name]
	}
	for _, name := range names {
		if files[name] == nil {
			files[name] = c.reread(name, before[name])
		}
	}
	for name, f := range before {
		if files[name] == nil && !f.expired() {
			files[name] = &file{nil, f.users, f.byName, f.problem, cmp.Or(f.retired, time.Now())}
		}
	}
	c.files.Store(&files)
}

// reread returns the successor of before, which may be nil.
func (c *Checker) reread(name string, before *file) *file {
	read := readRegular
	if c.opts.Read != nil && before != nil && before.text != nil {
		read = func(name string) ([]byte, error) { return c.opts.Read(name, readRegular, before.text, true) }
	}
	f := readFile(name, read)
	c.noteChange(before, f)
	return f
}

// noteChange logs how f differs from before, which may be nil, and keeps the start of a lasting problem.
func (c *Checker) noteChange(before, f *file) {
	p := &f.problem
	if before != nil && before.problem.Reason != "" {
		p.Since = before.problem.Since
	}
	switch {
	case before != nil && before.problem.Reason == p.Reason && slices.Equal(before.users, f.users):
	case p.Reason != "":
		c.opts.Log.Warn("cannot load all users", "file", p.File, "users", len(f.users), "err", p.Reason, "fix", p.Fix)
	case before != nil:
		c.opts.Log.Info("reloaded users", "file", p.File, "users", len(f.users))
	}
}

// Files returns the names of the current files, sorted.
func (c *Checker) Files() []string {
	files := *c.files.Load()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(files)), func(name string) bool { return !files[name].retired.IsZero() })
}

// Describe adds the files that have problems to s.
func (c *Checker) Describe(s *core.Status) {
	files := *c.files.Load()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if p := files[name].problem; p.Reason != "" && files[name].retired.IsZero() {
			s.UsersProblems = append(s.UsersProblems, p)
		}
	}
}

func readFile(name string, read func(string) ([]byte, error)) *file {
	f := &file{problem: core.UsersProblem{File: name, Since: time.Now()}}
	text, err := read(name)
	if err != nil {
		f.problem.Unreadable = true
		f.problem.Reason = err.Error()
		f.problem.Fix = "restore the file, and let Roost's user read it"
		return f
	}
	f.text = text
	var mistakes []htpasswd.Mistake
	f.users, mistakes = htpasswd.Parse(text)
	f.byName = make(map[string]htpasswd.User, len(f.users))
	for _, user := range f.users {
		f.byName[user.Name] = user
	}
	if len(mistakes) > 0 {
		f.problem.Reason = fmt.Sprintf("line %d: %s", mistakes[0].Line, mistakes[0].What)
		f.problem.Fix = mistakes[0].Fix
	}
	if len(mistakes) > 1 {
		f.problem.Reason += fmt.Sprintf(" (%d lines are invalid)", len(mistakes))
	}
	return f
}

func readRegular(name string) ([]byte, error) {
	info, err := os.Stat(name)
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular(): // a pipe would block
		return nil, errors.New("not a regular file")
	case info.Size() > htpasswd.MaxFile:
		return nil, fmt.Errorf("the file is larger than %d MiB", htpasswd.MaxFile>>20)
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, htpasswd.MaxFile+1))
}
