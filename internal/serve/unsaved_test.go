package serve

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/machine/atomicfile"
)

func TestUnsavedFileIsWrittenSoonAfterAnOutageOfAnyLength(t *testing.T) {
	const promised = 5 * time.Second
	for _, outage := range []time.Duration{time.Second, 41 * time.Second, time.Hour + time.Second} {
		synctest.Test(t, func(t *testing.T) {
			b := &Balancer{unsaved: atomicfile.NewBacklog(nil)}
			go b.retryFiles(t.Context())
			reported := func() []core.UnsavedFile {
				var s core.Status
				b.describeUnsaved(&s)
				return s.UnsavedFiles
			}
			file := &atomicfile.State{Dir: filepath.Join(t.TempDir(), "state"), Name: "file", Backlog: b.unsaved}
			if err := os.WriteFile(file.Dir, nil, 0o600); err != nil { // blocks the directory, even for root
				t.Fatal(err)
			}
			file.Write([]byte("text"))
			time.Sleep(outage)
			if got := reported(); len(got) != 1 {
				t.Fatalf("after an outage of %v, the status lists %v, want one file", outage, got)
			}
			if err := os.Remove(file.Dir); err != nil {
				t.Fatal(err)
			}
			time.Sleep(promised)
			if text, err := os.ReadFile(file.Path()); string(text) != "text" || len(reported()) > 0 {
				t.Errorf("%v after an outage of %v, the file has %q, %v and the status lists %v; want the text, and nothing",
					promised, outage, text, err, reported())
			}
		})
	}
}
