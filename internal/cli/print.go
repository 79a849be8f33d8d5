package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"

	"golang.org/x/sys/unix"

	"roost/internal/core"
)

const maxCell = 48 // maximum width of all columns but the last; fits an IPv6 address with port

// columns returns the width of the terminal w. For pipes and files the width is unlimited.
func columns(w io.Writer) int {
	if f, ok := fileOf(w); ok {
		if size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ); err == nil && size.Col > 0 {
			return int(size.Col)
		}
	}
	return math.MaxInt
}

// table writes head and rows in aligned columns. It truncates long text, which the JSON output has
// in full.
func table(w io.Writer, head []string, rows [][]string) error {
	width := columns(w)
	var b strings.Builder
	tw := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, row := range append([][]string{head}, rows...) {
		cells := make([]string, len(row))
		for i, c := range row {
			cells[i] = clean(c)
			if c == "" {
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

// clip truncates s to n characters.
func clip(s string, n int) string {
	if r := []rune(s); len(r) > n {
		return string(r[:n-1]) + "…"
	}
	return s
}

// clean replaces control and other unprintable characters, since the text may be untrusted.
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

// asJSON writes an API value as indented JSON.
func asJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	return nil
}

// weight formats a weight without trailing zeros.
func weight(w float64) string { return strconv.FormatFloat(w, 'f', -1, 64) }

// tableVersion formats the table version, called epoch in JSON, using format. It returns "" before
// the first table exists.
func tableVersion(format, epoch string) string {
	if epoch == "" || epoch == (core.Epoch{}).String() {
		return ""
	}
	return fmt.Sprintf(format, "table version "+epoch)
}
