package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"golang.org/x/sys/unix"

	"roost"
)

const maxCell = 48 // of a column before the last: an IPv6 address with its port

// columns is the width of a terminal. Other programs, which read a pipe or a file, get whole lines.
func columns(w io.Writer) int {
	if f, ok := w.(*os.File); ok {
		if size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ); err == nil && size.Col > 0 {
			return int(size.Col)
		}
	}
	return math.MaxInt
}

// table writes rows in aligned columns below their head, and cuts what is too long; as JSON it is whole.
func table(w io.Writer, head []string, rows [][]string) error {
	width := columns(w)
	var b strings.Builder
	tw := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, row := range append([][]string{head}, rows...) {
		cells := make([]string, len(row))
		for i, c := range row {
			if cells[i] = clean(c); c == "" {
				cells[i] = "-"
			}
			if i < len(row)-1 {
				cells[i] = clip(cells[i], maxCell)
			}
		}
		fmt.Fprintln(tw, strings.Join(cells, "\t"))
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	for line := range strings.Lines(b.String()) {
		if _, err := fmt.Fprintln(w, clip(strings.TrimRight(line, " \n"), width)); err != nil {
			return fmt.Errorf("write: %w", err)
		}
	}
	return nil
}

// clip cuts s to n characters.
func clip(s string, n int) string {
	if r := []rune(s); len(r) > n {
		return string(r[:n-1]) + "…"
	}
	return s
}

// clean replaces what a terminal would obey: what is shown may be anybody's.
func clean(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\t' || r == '\n':
			return ' '
		case !unicode.IsPrint(r):
			return unicode.ReplacementChar
		}
		return r
	}, s)
}

// asJSON writes one of the API's types for programs.
func asJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	return nil
}

// count is a number of things: 1 node, 1,204 nodes.
func count[N int | int64 | uint64](n N, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return thousands(n) + " " + thing + "s"
}

func thousands[N int | int64 | uint64](n N) string {
	s := strconv.FormatInt(int64(n), 10)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// span is how long ago something was, to two units: 3d4h, 12m5s.
func span(d time.Duration) string {
	switch d = max(0, d.Round(time.Second)); {
	case d >= 24*time.Hour:
		return fmt.Sprintf("%dd%dh", d/(24*time.Hour), d%(24*time.Hour)/time.Hour)
	case d >= time.Hour:
		return fmt.Sprintf("%dh%dm", d/time.Hour, d%time.Hour/time.Minute)
	case d >= time.Minute:
		return fmt.Sprintf("%dm%ds", d/time.Minute, d%time.Minute/time.Second)
	}
	return fmt.Sprintf("%ds", d/time.Second)
}

// weight is a weight without needless digits.
func weight(w float64) string { return strconv.FormatFloat(w, 'f', -1, 64) }

// tableVersion puts the one version that texts show into format; JSON calls it epoch. Before the first table there is none.
func tableVersion(format, epoch string) string {
	if epoch == "" || epoch == (roost.Epoch{}).String() {
		return ""
	}
	return fmt.Sprintf(format, "table version "+epoch)
}
