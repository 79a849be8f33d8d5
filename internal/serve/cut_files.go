package serve

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/format/textfile"
)

// With "generate > roost.yaml && roost reload", the generator may fail midway. Its part is often valid, but lacks nodes or
// restrictions. So a reload by the watcher leaves out a file that was rewritten in place and has lost its end.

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

// errCutOff ends the reading of a configuration whose only file is cut off.
var errCutOff = errors.New("the file has lost its end")

// watchedRead reads the files for one reload by the watcher.
type watchedRead struct {
	b      *Balancer
	inUse  *core.Config
	cutOff []string
}

func (w *watchedRead) isInUse(name string) bool { return w.inUse.Texts[name] != nil }

// read is a config.Filter. It returns the previous contents of a file that has a writer, or is cut off.
func (w *watchedRead) read(name string, read func(string) ([]byte, error), list bool) (text []byte, err error) {
	watcher := w.b.retry.watcher
	halfWritten := watcher.BeginRead()
	if w.isInUse(name) {
		text, err = watcher.Read(name, read, w.inUse.Texts[name], list)
	} else {
		text, err = read(name)
	}
	end, mayBeCut := w.inUse.Ends[name]
	isCutOff := err == nil && mayBeCut && end.IsCutOffIn(textfile.Convert(text))
	if !isCutOff || !watcher.WasRewrittenInPlace(name) || halfWritten(name) {
		return text, err
	}
	if !slices.Contains(w.cutOff, name) {
		w.cutOff = append(w.cutOff, name)
	}
	if !w.isInUse(name) {
		return nil, errCutOff
	}
	return w.inUse.Texts[name], nil
}

// setCutFiles replaces the list of files that are cut off, and logs the new ones.
func (b *Balancer) setCutFiles(names []string) {
	before := b.cut.load()
	var files []core.WaitingFile
	for _, name := range names {
		if i := slices.IndexFunc(before, func(f core.WaitingFile) bool { return f.File == name }); i >= 0 {
			files = append(files, before[i])
			continue
		}
		b.log.Warn("changed file has lost its last lines; keeping its previous contents", "file", name, "fix", "if it is complete, run 'roost reload'")
		files = append(files, core.WaitingFile{File: name, Since: time.Now(), CutOff: true})
	}
	b.cut.files.Store(&files)
}

// checkCutFilesAtUpgrade returns an error if the new process would read a file that is cut off.
func (b *Balancer) checkCutFilesAtUpgrade() error {
	if files := b.cut.load(); len(files) > 0 {
		return &core.ChangeError{Code: core.CodeBadChange,
			Text: fmt.Sprintf("%s has lost its last lines, and is not in use; complete it, or confirm it with 'roost reload', and then upgrade", files[0].File)}
	}
	return nil
}
