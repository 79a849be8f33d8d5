package e2e

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"

	"roost/internal/testkit/waittest"

	"golang.org/x/sys/unix"
)

// terminal is a program that runs on its own pseudo terminal.
type terminal struct {
	*child
	master, slave *os.File
	before        unix.Termios

	mu      sync.Mutex
	written bytes.Buffer
}

func startOnTerminal(t *testing.T, cmd *exec.Cmd) *terminal {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	check(unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetUint32(int(master.Fd()), unix.TIOCGPTN)
	check(err)
	slave, err := os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	term := &terminal{child: &child{name: cmd.Path, cmd: cmd, gone: make(chan struct{})}, master: master, slave: slave}
	term.before = term.settings(t)
	term.resize(t, 80, 24)
	cmd.Stdin = slave
	cmd.Stdout = slave
	cmd.Stderr = slave
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true, Pdeathsig: syscall.SIGKILL}
	check(cmd.Start())
	var tasks sync.WaitGroup
	tasks.Go(func() { master.WriteTo(term) })
	tasks.Go(func() {
		cmd.Wait()
		close(term.gone)
	})
	t.Cleanup(func() {
		term.kill()
		slave.Close()
		master.Close()
		tasks.Wait()
	})
	return term
}

func (term *terminal) Write(p []byte) (int, error) {
	term.mu.Lock()
	defer term.mu.Unlock()
	return term.written.Write(p)
}

func (term *terminal) raw() string {
	term.mu.Lock()
	defer term.mu.Unlock()
	return term.written.String()
}

func (term *terminal) settings(t *testing.T) unix.Termios {
	t.Helper()
	s, err := unix.IoctlGetTermios(int(term.master.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	return *s
}

func (term *terminal) resize(t *testing.T, columns, rows uint16) {
	t.Helper()
	if err := unix.IoctlSetWinsize(int(term.master.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: columns, Row: rows}); err != nil {
		t.Fatal(err)
	}
}

// terminalToken is a control sequence, another escape sequence, or text.
var terminalToken = regexp.MustCompile(`\x1b\[([0-?]*)[ -/]*([@-~])|\x1b\].*?(?:\a|\x1b\\)|\x1b[ -/]*.|([^\x00-\x1f]+)`)

// screen renders the output so far. It supports cursor positioning and clearing, and records private modes.
func (term *terminal) screen() (text string, modes map[string]bool) {
	var cells [50][160]rune
	x := 1
	y := 1
	modes = map[string]bool{}
	for _, m := range terminalToken.FindAllStringSubmatch(term.raw(), -1) {
		switch m[2] {
		case "H":
			x, y = 1, 1
			fmt.Sscanf(m[1], "%d;%d", &y, &x)
		case "J":
			clear(cells[:])
		case "h", "l":
			modes[m[1]] = m[2] == "h"
		}
		x += copy(cells[y-1][x-1:], []rune(m[3]))
	}
	for _, row := range cells {
		text += strings.TrimRight(strings.ReplaceAll(string(row[:]), "\x00", " "), " ") + "\n"
	}
	return strings.TrimRight(text, "\n"), modes
}

// press types keys, and waits until the screen matches a pattern.
func (term *terminal) press(t *testing.T, keys, pattern string) {
	t.Helper()
	if _, err := term.master.WriteString(keys); err != nil {
		t.Fatal(err)
	}
	want := regexp.MustCompile(pattern)
	waittest.Until(t, func() string {
		if text, _ := term.screen(); !want.MatchString(text) {
			return fmt.Sprintf("after the keys %q, the screen does not match %q:\n%s", keys, pattern, text)
		}
		return ""
	})
}

// endsRestored waits for the program to exit, and checks that it has restored the terminal.
func (term *terminal) endsRestored(t *testing.T, code int) {
	t.Helper()
	if got := term.wait(t, patience); got != code {
		t.Errorf("exit code %d, want %d", got, code)
	}
	if now := term.settings(t); now != term.before {
		t.Errorf("terminal settings after the exit = %+v, want the original %+v", now, term.before)
	}
	waittest.Until(t, func() string {
		const cursor, wrapping, alternateScreen, markedPaste = "?25", "?7", "?1049", "?2004"
		if _, on := term.screen(); !on[cursor] || !on[wrapping] || on[alternateScreen] || on[markedPaste] {
			return fmt.Sprintf("terminal modes after the exit = %v, want the cursor and wrapping on, and the alternate screen and bracketed paste off", on)
		}
		return ""
	})
}
