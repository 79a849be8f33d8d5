package logging

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/machine/clocktest"
)

// stubborn is a writer that takes nothing while it is shut.
type stubborn struct {
	shut chan struct{} // closed when it opens
	took chan string
}

func (s stubborn) Write(b []byte) (int, error) {
	<-s.shut
	s.took <- string(b)
	return len(b), nil
}

func TestBlockedLogDropsLinesAndReportsTheCount(t *testing.T) { clocktest.Run(t, testBlockedLog) }

func testBlockedLog(t *testing.T) {
	w := stubborn{make(chan struct{}), make(chan string, 10)}
	h := New(w, core.Log{})
	log := func(text string) {
		h.Handle(t.Context(), record(text))
	}
	for _, text := range []string{"late", "lost", "lost too"} { // a line that is waited for for ever would end the test
		log(text)
	}
	close(w.shut)
	if text := <-w.took; !strings.Contains(text, "msg=late") {
		t.Fatalf("first: %q", text)
	}
	synctest.Wait() // until the late write has returned
	log("after")
	text := <-w.took
	if !strings.Contains(text, "level=WARN") || !strings.Contains(text, "lines=2\n") {
		t.Errorf("got %q, want a warning about 2 lines", text)
	}
	if text = <-w.took; !strings.Contains(text, "msg=after") {
		t.Errorf("after it: %q", text)
	}
}

// record is a line of the log.
func record(text string) slog.Record { return slog.NewRecord(time.Now(), slog.LevelInfo, text, 0) }
