package systemd

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"syscall"
)

// IsJournal reports whether f is the stream to the journal that systemd gave this process (systemd.exec(5)).
func IsJournal(f *os.File) bool {
	stream := os.Getenv("JOURNAL_STREAM")
	if stream == "" {
		return false
	}
	info, err := f.Stat()
	if err != nil {
		return false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stream == fmt.Sprintf("%d:%d", stat.Dev, stat.Ino)
}

// Priorities writes messages to File. While that is the journal, it marks warnings and errors with their
// priority (sd-daemon(3)), which the journal removes from the text. Each Write must be one message.
type Priorities struct{ File *os.File }

// The messages are log records as text or JSON, the error with which a command fails, and the list of errors in a file.
var (
	errorMessage   = regexp.MustCompile(`^(time=\S+ level=ERROR |\{"time":"[^"]+","level":"ERROR"|roost: )|; nothing was changed\n$`)
	warningMessage = regexp.MustCompile(`^(time=\S+ level=WARN |\{"time":"[^"]+","level":"WARN")`)
)

func (p Priorities) Write(message []byte) (int, error) {
	prefix := ""
	switch {
	case errorMessage.Match(message):
		prefix = "<3>"
	case warningMessage.Match(message):
		prefix = "<4>"
	}
	if prefix == "" || !IsJournal(p.File) {
		return p.File.Write(message)
	}
	var marked []byte
	for line := range bytes.Lines(message) {
		marked = append(append(marked, prefix...), line...)
	}
	if _, err := p.File.Write(marked); err != nil {
		return 0, err
	}
	return len(message), nil
}
