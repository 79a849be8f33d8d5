package logging

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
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

func TestBlockedLogDropsLinesAndReportsTheCount(t *testing.T) {
	t.Parallel() // it waits for a limit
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
	for len(w.took) == 0 { // until it is known that the late line is written
		log("after")
	}
	text := <-w.took
	if !strings.Contains(text, "lines=") {
		t.Errorf("it does not say what is missing: %q", text)
	}
	if !strings.Contains(text, "level=WARN") || strings.Contains(text, "lines=1\n") {
		t.Errorf("what it says of the missing lines: %q", text)
	}
	if text = <-w.took; !strings.Contains(text, "msg=after") {
		t.Errorf("after it: %q", text)
	}
}

// record is a line of the log.
func record(text string) slog.Record { return slog.NewRecord(time.Now(), slog.LevelInfo, text, 0) }
