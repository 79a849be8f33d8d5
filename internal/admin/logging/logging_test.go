package logging

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
)

// blockedWriter blocks each Write until shut is closed.
type blockedWriter struct {
	shut chan struct{} // closed to unblock writes
	took chan string
}

func (s blockedWriter) Write(b []byte) (int, error) {
	<-s.shut
	s.took <- string(b)
	return len(b), nil
}

func TestBlockedLogDropsLinesAndReportsTheCount(t *testing.T) { synctest.Test(t, testBlockedLog) }

func testBlockedLog(t *testing.T) {
	w := blockedWriter{make(chan struct{}), make(chan string, 10)}
	h := New(w, core.Log{})
	log := func(text string) {
		h.Handle(t.Context(), record(text))
	}
	for _, text := range []string{"late", "lost", "lost too"} { // if Handle blocked forever, the test would deadlock
		log(text)
	}
	close(w.shut)
	if text := <-w.took; !strings.Contains(text, "msg=late") {
		t.Fatalf("first line written = %q, want msg=late", text)
	}
	synctest.Wait() // until the late write has returned
	log("after")
	text := <-w.took
	if !strings.Contains(text, "level=WARN") || !strings.Contains(text, "lines=2\n") {
		t.Errorf("second line written = %q, want a warning about 2 dropped lines", text)
	}
	if text = <-w.took; !strings.Contains(text, "msg=after") {
		t.Errorf("third line written = %q, want msg=after", text)
	}
}

// record returns an info record with the given message.
func record(text string) slog.Record { return slog.NewRecord(time.Now(), slog.LevelInfo, text, 0) }
