package serve

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"roost/internal/config"
	"roost/internal/config/inplace"
	"roost/internal/core"
)

// A file that was rewritten in place may be a part that a failed generator has left. Package inplace decides whether it must
// wait for an operator's reload. Meanwhile its previous contents stand in for it, so that changes to other files apply.

// cutFiles holds the files that wait for an operator's reload.
type cutFiles struct {
	files atomic.Pointer[[]core.WaitingFile]
}

func (c *cutFiles) load() []core.WaitingFile {
	if files := c.files.Load(); files != nil {
		return *files
	}
	return nil
}

// trackRewrites makes the watcher track the files of which a part is valid too: the configuration file, and the files of groups.
func (b *Balancer) trackRewrites(cfg *core.Config) {
	if !b.watchesFiles || cfg.Texts == nil {
		return
	}
	names := []string{cfg.Files[0]}
	for _, rt := range cfg.Routes {
		for _, key := range rt.Keys {
			if key.Lookup != nil && key.Lookup.File != "" {
				names = append(names, key.Lookup.File)
			}
		}
	}
	slices.Sort(names)
	b.retry.watcher.Track(slices.Compact(names))
}

// watchedRead reads the files for one reload that no operator has requested.
type watchedRead struct {
	b     *Balancer
	inUse *core.Config
	// ignoresWriters makes it read files that are still open, as a new process would.
	ignoresWriters bool

	rewritten []byte // the new text of the configuration file, if it was written in place
	waiting   []core.WaitingFile
}

func (w *watchedRead) isInUse(name string) bool { return w.inUse.Texts[name] != nil }

// load loads the configuration, with the previous contents of the files that wait.
func (w *watchedRead) load() (*core.Config, config.Diagnostics, error) {
	cfg, diags, err := w.b.o.Load(w.read)
	if w.rewritten == nil {
		return cfg, diags, err
	}
	main := w.inUse.Files[0]
	verdict := inplace.Judge(w.inUse, cfg, w.inUse.Texts[main], w.rewritten)
	if verdict == (inplace.Verdict{}) {
		return cfg, diags, err
	}
	w.waiting = []core.WaitingFile{{File: main, CutOff: verdict.CutOff, Lifts: verdict.Lifts}}
	return w.b.o.Load(w.read)
}

// read is a config.Filter. It returns the previous contents of a file that has a writer, or waits for a reload.
func (w *watchedRead) read(name string, read func(string) ([]byte, error), list bool) (text []byte, err error) {
	watcher := w.b.retry.watcher
	inUse := w.inUse.Texts[name]
	if inUse == nil {
		return read(name)
	}
	if slices.ContainsFunc(w.waiting, func(f core.WaitingFile) bool { return f.File == name }) {
		return inUse, nil
	}
	wasInPlace := watcher.WasRewrittenInPlace(name) // a rename may follow the read, so check before it too
	if w.ignoresWriters {
		text, err = read(name)
	} else {
		text, err = watcher.Read(name, read, inUse, list)
	}
	if err != nil || bytes.Equal(text, inUse) || (!wasInPlace && !watcher.WasRewrittenInPlace(name)) {
		return text, err
	}
	if name == w.inUse.Files[0] {
		w.rewritten = append([]byte{}, text...) // not nil for an empty file
	} else if inplace.IsCutOff(inUse, text) {
		w.waiting = append(w.waiting, core.WaitingFile{File: name, CutOff: true})
		return inUse, nil
	}
	return text, nil
}

// setCutFiles replaces the list of files that wait for a reload, and logs the new ones and those with a new cause.
func (b *Balancer) setCutFiles(files []core.WaitingFile) {
	before := b.cut.load()
	for i := range files {
		f := &files[i]
		f.Since = time.Now()
		at := slices.IndexFunc(before, func(old core.WaitingFile) bool { return old.File == f.File })
		if at >= 0 {
			f.Since = before[at].Since
		}
		if at < 0 || before[at] != *f {
			b.log.Warn("changed file waits for a reload; keeping its previous contents", "file", f.File, "cause", "it "+f.Cause(),
				"fix", "if it is complete, run 'roost reload'")
		}
	}
	b.cut.files.Store(&files)
}

// checkCutFilesAtUpgrade returns an error if the new process would read a file that must wait. It reads the files
// itself, because the watcher may not have seen their last change.
func (b *Balancer) checkCutFilesAtUpgrade() error {
	w := &watchedRead{b: b, inUse: b.config(), ignoresWriters: true}
	if b.o.Load != nil && w.inUse.Texts != nil {
		w.load() // the new process reports other errors
	}
	waiting := w.waiting
	for _, l := range b.certsInUse() {
		waiting = append(waiting, l.Waiting()...)
	}
	i := slices.IndexFunc(waiting, func(f core.WaitingFile) bool { return f.NeedsReload() })
	if i < 0 {
		return nil
	}
	f := waiting[i]
	return &core.ChangeError{Code: core.CodeBadChange,
		Text: fmt.Sprintf("%s is not in use, because it %s; complete it, or confirm it with 'roost reload', and then upgrade", f.File, f.Cause())}
}
