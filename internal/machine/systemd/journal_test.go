package systemd

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestPrioritiesAreWrittenOnlyToTheJournal(t *testing.T) {
	for message, marked := range map[string]string{
		"time=T level=ERROR msg=a\n":            "<3>time=T level=ERROR msg=a\n",
		`{"time":"T","level":"WARN"}`:           `<4>{"time":"T","level":"WARN"}`,
		`time=T level=INFO key=" level=ERROR "`: `time=T level=INFO key=" level=ERROR "`,
		"roost: first\nsecond\n":                "<3>roost: first\n<3>second\n",
	} {
		f, err := os.Create(filepath.Join(t.TempDir(), "stream"))
		if err != nil {
			t.Fatal(err)
		}
		var stat syscall.Stat_t
		if err := syscall.Stat(f.Name(), &stat); err != nil {
			t.Fatal(err)
		}
		for _, stream := range []string{"1:1", fmt.Sprintf("%d:%d", stat.Dev, stat.Ino)} {
			t.Setenv("JOURNAL_STREAM", stream)
			fmt.Fprint(Priorities{f}, message)
		}
		f.Close()
		if got, _ := os.ReadFile(f.Name()); string(got) != message+marked {
			t.Errorf("another file and then the journal got %q, want %q", got, message+marked)
		}
	}
}
