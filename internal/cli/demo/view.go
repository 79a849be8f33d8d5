package demo

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"roost/internal/format/human"
)

// view prints states: in place on a terminal, and otherwise one line per second.
type view struct {
	out    io.Writer
	redraw bool
	paint  paint
	lines  int   // height of the frame currently on the terminal
	failed error // first write error
}

func newView(o Options) *view {
	redraw := !o.Plain && isTerminal(o.Out)
	return &view{out: o.Out, redraw: redraw, paint: paint(redraw && os.Getenv("NO_COLOR") == "")} // no-color.org
}

// isTerminal reports whether w is a terminal that supports cursor movement. It also reports true
// for /dev/null, which is harmless.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok || os.Getenv("TERM") == "dumb" {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

// every returns the refresh interval.
func (v *view) every() time.Duration {
	if v.redraw {
		return 100 * time.Millisecond
	}
	return time.Second
}

func (v *view) print(text string) {
	if _, err := io.WriteString(v.out, text); err != nil && v.failed == nil {
		v.failed = fmt.Errorf("print: %w", err)
	}
}

func (v *view) begin(s state) {
	if v.redraw {
		v.print("\x1b[?25l") // hide the cursor
		v.show(s)
		return
	}
	v.print(strings.Join(title(s, v.paint), "\n") + "\n\n" + plainHead)
}

func (v *view) show(s state) {
	if !v.redraw {
		v.print(plainLine(s))
		return
	}
	lines := frame(s, v.paint)
	var b strings.Builder
	if v.lines > 0 {
		fmt.Fprintf(&b, "\x1b[%dA", v.lines) // move up to the frame's first line
	}
	for _, line := range lines {
		b.WriteString(line + "\x1b[K\n") // clear the rest of the line
	}
	v.lines = len(lines)
	v.print(b.String())
}

func (v *view) kill(s state) {
	if v.redraw {
		v.show(s)
		return
	}
	v.print(fmt.Sprintf("%7s   %s is killed on both sides: its listener and its connections are closed\n", human.Seconds(s.at), nodeName(s.victim)))
}

func (v *view) hot(s state) {
	if !v.redraw {
		v.print(fmt.Sprintf("%7s   %s\n", human.Seconds(s.at), hotFunctionNotice()))
	}
}

func (v *view) end(s state) {
	if v.redraw {
		v.show(s)
		v.print("\x1b[?25h")
	}
	v.print("\n" + summary(s))
}
