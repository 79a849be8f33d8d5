package human

import (
	"fmt"
	"strings"

	"roost/internal/core"
)

// Mistake formats an error or warning from a reload as one line: position, setting, message
// and fix.
func Mistake(m *core.Mistake) string {
	var b strings.Builder
	if m.File != "" {
		b.WriteString(m.File + ":")
		if m.Line > 0 {
			fmt.Fprintf(&b, "%d:%d:", m.Line, m.Column)
		}
		b.WriteString(" ")
	}
	if m.Path != "" {
		b.WriteString(m.Path + ": ")
	}
	b.WriteString(m.Message)
	if m.Fix != "" {
		b.WriteString("; " + m.Fix)
	}
	return b.String()
}

// FirstFew joins the first few items, to keep a table cell short.
func FirstFew[T ~string](names []T) string {
	const most = 3
	all := make([]string, len(names))
	for i, name := range names {
		all[i] = string(name)
	}
	if len(all) <= most {
		return strings.Join(all, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(all[:most-1], ", "), len(all)-most+1)
}
