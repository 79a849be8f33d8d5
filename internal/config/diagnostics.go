package config

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"roost/internal/core"
	"roost/internal/format/human"
)

// Severity is the severity of a Diagnostic. An Error makes the configuration unusable; a Warning
// does not.
type Severity string

const (
	Error   Severity = "error"
	Warning Severity = "warning"
)

// Diagnostic describes one error or warning and its position.
type Diagnostic struct {
	Severity Severity `json:"severity"`
	Code     Code     `json:"code"`
	File     string   `json:"file,omitempty"`
	Line     int      `json:"line,omitempty"` // 1-based; 0 for the whole file or a flag
	Col      int      `json:"col,omitempty"`  // 1-based, in characters; for a flag, within its value
	Path     string   `json:"path,omitempty"` // setting, such as pools.fn.nodes[0], or flag
	Message  string   `json:"message"`
	Fix      string   `json:"fix,omitempty"` // suggested remedy

	excerpt string   // the line, or the flag's value
	files   []string // set on the first diagnostic only; see Diagnostics.Files
}

// Diagnostics is a list of errors and warnings in file order.
type Diagnostics []Diagnostic

// maxDiagnostics limits the number of errors, and separately the number of warnings.
const maxDiagnostics = 100

// Failed reports whether ds contains an error.
func (ds Diagnostics) Failed() bool { return ds.count(Error) > 0 }

// Files returns the files that an invalid configuration refers to, whether or not they exist.
// Loading is worth retrying when one of them changes.
func (ds Diagnostics) Files() []string {
	if len(ds) == 0 {
		return nil
	}
	return ds[0].files
}

// Mistakes converts the diagnostics to [core.Mistake], for packages that do not import config.
func (ds Diagnostics) Mistakes() (errors, warnings []core.Mistake) {
	for i := range ds {
		g := &ds[i]
		m := core.Mistake{File: g.File, Line: g.Line, Column: g.Col, Path: g.Path, Code: string(g.Code), Message: g.Message, Fix: g.Fix}
		if g.Severity == Error {
			errors = append(errors, m)
		} else {
			warnings = append(warnings, m)
		}
	}
	return errors, warnings
}

func (ds Diagnostics) count(s Severity) int {
	n := 0
	for i := range ds {
		if ds[i].Severity == s {
			n++
		}
	}
	return n
}

// JSON writes the diagnostics to w as JSON.
func (ds Diagnostics) JSON(w io.Writer) error {
	if ds == nil {
		ds = Diagnostics{}
	}
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	return e.Encode(struct {
		Errors      int         `json:"errors"`
		Warnings    int         `json:"warnings"`
		Diagnostics Diagnostics `json:"diagnostics"`
	}{ds.count(Error), ds.count(Warning), ds})
}

// Text writes the diagnostics to w in human-readable form, each with its source line and a caret,
// followed by a summary line. It writes nothing if ds is empty.
func (ds Diagnostics) Text(w io.Writer) error {
	if len(ds) == 0 {
		return nil
	}
	var b bytes.Buffer
	for i := range ds {
		ds[i].text(&b)
	}
	var sums []string
	if n := ds.count(Error); n > 0 {
		sums = append(sums, human.Count(n, "error"))
	}
	if n := ds.count(Warning); n > 0 {
		sums = append(sums, human.Count(n, "warning"))
	}
	b.WriteString(strings.Join(sums, ", "))
	if ds.Failed() {
		b.WriteString("; nothing was changed")
	}
	b.WriteByte('\n')
	_, err := w.Write(b.Bytes())
	return err
}

// String formats the diagnostic as one line, without the source excerpt.
func (g *Diagnostic) String() string {
	b := &strings.Builder{}
	if g.File != "" {
		b.WriteString(printable(g.File))
		if g.Line > 0 {
			fmt.Fprintf(b, ":%d:%d", g.Line, g.Col)
		}
		b.WriteString(": ")
	}
	if g.Severity == Warning {
		b.WriteString("warning: ")
	}
	if g.Path != "" {
		b.WriteString(printable(g.Path) + ": ")
	}
	b.WriteString(printable(g.Message))
	if g.Fix != "" {
		b.WriteString("; " + printable(g.Fix))
	}
	return b.String()
}

func (g *Diagnostic) text(b *bytes.Buffer) {
	b.WriteString(g.String() + "\n")
	if g.excerpt == "" {
		return
	}
	shown, caret := excerptAround(g.excerpt, g.Col-1)
	gutter := "  "
	if g.Line > 0 {
		number := fmt.Sprint(g.Line)
		fmt.Fprintf(b, "  %s | %s\n", number, shown)
		gutter = strings.Repeat(" ", len(number)+2) + " | "
	} else {
		b.WriteString(gutter + shown + "\n")
	}
	b.WriteString(gutter + strings.Repeat(" ", caret) + "^\n")
}

// shownBefore and shownAfter are the numbers of characters of a long line shown before and after
// the caret.
const shownBefore, shownAfter = 60, 60

// maxURL limits how far around the caret excerptAround searches for passwords. Passwords occur in
// URLs, and a line can be as long as the file.
const maxURL = 4096

// printable replaces unprintable characters, so that the author of a file cannot send control
// sequences to the reader's terminal.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\t':
			return ' '
		case !unicode.IsPrint(r):
			return unicode.ReplacementChar
		}
		return r
	}, s)
}

// excerptAround prepares a source line for display, with one column per character. A long line is
// cut to the part around col.
func excerptAround(line string, col int) (shown string, caret int) {
	runes := []rune(printable(line))
	col = min(max(col, 0), len(runes))
	around := runes[max(col-maxURL, 0):min(col+maxURL, len(runes))]
	copy(around, []rune(hidePasswords(string(around))))
	from, to := 0, len(runes)
	if to-col > shownAfter {
		to = col + shownAfter
	}
	if col > shownBefore {
		from = col - shownBefore
	}
	shown = string(runes[from:to])
	caret = col - from
	if from > 0 {
		shown = "..." + shown
		caret = caret + 3
	}
	if to < len(runes) {
		shown += "..."
	}
	return shown, caret
}

// sorted sorts ds by position. Diagnostics at the same position, and those for flags, keep their
// order.
func (ds Diagnostics) sorted() Diagnostics {
	slices.SortStableFunc(ds, func(a, b Diagnostic) int {
		if a.Line == 0 && b.Line == 0 {
			return 0
		}
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Col, b.Col))
	})
	return ds
}
