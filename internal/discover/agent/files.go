package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/machine/watch"
	"roost/internal/plan/announcements"
)

// reading is a snapshot of the services defined by flags and files.
type reading struct {
	services []config.AgentService
	mistakes []core.Announcement
}

// files reads the agent's service files.
type files struct {
	o       *Options
	watcher *watch.Watcher
	listed  map[string][]string              // files by directory, as of the last successful listing
	good    map[string][]config.AgentService // services by file, from its last valid version
	tokens  []string
	logged  map[string]bool // warnings of the last reading, to avoid repeating them
}

// watchFiles sends a reading immediately and after each change, until ctx is done.
func watchFiles(ctx context.Context, o *Options, to chan<- reading) {
	f := &files{o: o, watcher: watch.New(o.Log), listed: map[string][]string{}}
	send := func() {
		select {
		case to <- f.read():
		case <-ctx.Done():
		}
	}
	if len(o.Files) == 0 {
		send()
		return
	}
	f.watcher.Run(ctx, f.watched, send)
}

// watched returns the paths to watch for changes.
func (f *files) watched() []string {
	names := f.list(func(string) {})
	for _, path := range f.o.Files {
		// This file does not exist, but naming it makes the watcher watch its directory.
		names = append(names, filepath.Join(path, "*"))
	}
	return append(names, f.tokens...)
}

// list returns the configured files, and the service files in the configured directories.
func (f *files) list(warn func(string)) (names []string) {
	for _, path := range f.o.Files {
		entries, err := os.ReadDir(path)
		if before, isDir := f.listed[path]; err != nil && isDir {
			names = append(names, before...) // read detects whether they are gone
			continue
		} else if err != nil {
			names = append(names, path)
			continue
		}
		f.listed[path] = nil
		for _, e := range entries {
			switch name := filepath.Join(path, e.Name()); {
			case strings.HasPrefix(e.Name(), ".") || slices.Contains(f.tokens, name):
			case slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(name))):
				f.listed[path] = append(f.listed[path], name)
			case filepath.Ext(name) != ".token":
				warn(name + " is ignored: service files must end in .yaml, .yml or .json")
			}
		}
		names = append(names, f.listed[path]...)
	}
	return names
}

func (f *files) read() reading {
	r := reading{services: slices.Clone(f.o.Services)}
	good := map[string][]config.AgentService{}
	logged := map[string]bool{}
	warn := func(text string) {
		logged[text] = true
		if !f.logged[text] {
			f.o.Log.Warn(text)
		}
	}
	mistake := func(file, text string) {
		warn(file + ": " + text)
		r.mistakes = append(r.mistakes, core.Announcement{Service: core.ServiceID(filepath.Base(file)), FileError: text})
	}
	names := f.list(warn)
	f.tokens = nil
	for _, name := range names {
		if _, err := os.Lstat(name); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		halfWritten := f.watcher.BeginRead()
		services, tokens, diags := config.LoadServices(name)
		f.tokens = append(f.tokens, tokens...)
		if halfWritten(name) || halfWritten(tokens...) {
			services = f.good[name]
			diags = nil
		}
		for i := range diags {
			warn(diags[i].String())
		}
		// Do not gossip the error messages, which may quote a command with its secrets.
		if errs, _ := diags.Mistakes(); len(errs) > 0 {
			text := fmt.Sprintf("the file has an error in line %d; see the agent's log", max(1, errs[0].Line))
			if services = f.good[name]; len(services) > 0 {
				text += "; its previous content stays in use"
			}
			mistake(name, text)
		}
		good[name] = services
		for _, s := range services {
			if len(r.services) == announcements.MaxServices {
				mistake(name, fmt.Sprintf("an agent can have at most %d services", announcements.MaxServices))
				break
			}
			if slices.ContainsFunc(r.services, func(o config.AgentService) bool { return conflicts(&o, &s) }) {
				mistake(name, fmt.Sprintf("service %s is already defined; a second definition needs a different port and no command", s.ID))
				continue
			}
			r.services = append(r.services, s)
		}
	}
	f.good = good
	f.logged = logged
	return r
}

// conflicts reports whether two services conflict. Otherwise, services with the same name on
// different ports are two nodes of one service.
func conflicts(a, b *config.AgentService) bool {
	return a.ID == b.ID && (a.Address == b.Address || (a.Command != nil && b.Command != nil))
}
