package supervisor

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/services/supervisor/output"
	"roost/internal/testkit/waittest"
)

func TestOnlyTheNewestLogsOfRemovedServicesStay(t *testing.T) {
	t.Parallel()
	for size, want := range map[int64]string{
		1:                 "a.log a.log.1 a.traits b.log b.log.1 b.traits c.log c.log.1 c.traits d.log d.log.1 d.traits used.log used.log.1 used.traits",
		output.RotateSize: "a.log a.log.1 a.traits b.log b.log.1 b.traits used.log used.log.1 used.traits",
	} {
		dir := t.TempDir()
		at := time.Now()
		for _, service := range strings.Fields("a b c d e f used") {
			for _, suffix := range []string{".log", ".log.1", ".traits"} {
				path := filepath.Join(dir, service+suffix)
				write(t, path, "")
				at = at.Add(-time.Hour)
				os.Truncate(path, size)
				os.Chtimes(path, at, at)
			}
		}
		pruneRemoved(dir, map[string]bool{"used": true})
		left, _ := filepath.Glob(dir + "/*")
		if got := strings.ReplaceAll(strings.Join(left, " "), dir+"/", ""); got != want {
			t.Errorf("with files of %d bytes, these are left: %s; want %s", size, got, want)
		}
	}
}

func TestLogsAreDeletedAfterARemovalButNotAtShutdown(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	var all []core.Service
	for n := range 30 {
		all = append(all, core.Service{ID: core.ServiceID(fmt.Sprint("branch", n)), Command: goServer()})
	}
	logs := func() int {
		files, _ := filepath.Glob(h.o.State + "/*.log")
		return len(files)
	}
	h.apply(all...)
	h.apply(all[:10]...)
	waittest.For(t, "18 logs are left", func() bool { return logs() == 18 })
	if err := h.End(t.Context(), 0); err != nil || logs() != 18 {
		t.Errorf("End() = %v, and %d logs are left; want nil and 18", err, logs())
	}
}

func TestSupervisorRotatesItsOwnLogWhileItRuns(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	path := filepath.Join(h.o.State, ownLogName)
	if err := os.Truncate(path, output.RotateSize); err != nil {
		t.Fatal(err)
	}
	h.apply(core.Service{Command: []string{"false"}, Min: 1})
	waittest.For(t, "a new file has a later message", func() bool {
		text, _ := os.ReadFile(path)
		return len(text) < output.RotateSize && strings.Contains(string(text), "restarting in")
	})
	if old, err := os.Stat(path + ".1"); err != nil || old.Size() < output.RotateSize {
		t.Errorf("the previous file: %v, %v; want it kept", old, err)
	}
}
