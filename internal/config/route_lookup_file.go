package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unsafe"

	"roost/internal/format/columns"
	"roost/internal/format/textfile"
)

const (
	// maxGroupLines and maxGroupsFile limit a file of device groups. The file is held in memory,
	// twice during a reload.
	maxGroupLines = 5_000_000
	maxGroupsFile = 512 << 20
	// maxGroupsErrors limits the errors reported per file. Further ones are usually repeats.
	maxGroupsErrors = 5
)

var (
	// These match the column titles of a header line. An unrecognized header is read as an entry,
	// which is harmless because no client matches it.
	clientHeader = regexp.MustCompile(`(?i)^(device|serial|meter|sensor|client|user|name|id|key)s?([ _-]?(id|name|number|no))?$`)
	groupHeader  = regexp.MustCompile(`(?i)^(group|org|organi[sz]ation|tenant|customer|room)s?([ _-]?(id|name))?$`)
)

type groupsError struct {
	line      int
	what, fix string
}

// parseGroups parses two columns: a value that identifies a client, and the client's group. The
// map's strings point into file, which must not change afterwards.
func parseGroups(file []byte) (groups map[string]string, mistakes []groupsError) {
	file, err := textfile.Decode(file)
	if e, ok := errors.AsType[*textfile.Error](err); ok {
		return nil, []groupsError{{e.Line, e.Cause, e.Fix}}
	}
	text := unsafe.String(unsafe.SliceData(file), len(file)) // Config.Texts holds the same bytes
	lines := strings.Count(strings.TrimSuffix(text, "\n"), "\n") + 1
	switch {
	case text == "": // happens briefly while a program rewrites the file
		return nil, []groupsError{{1, "the file is empty", "write a comment, such as # none yet, if that is intended"}}
	case lines > maxGroupLines:
		return nil, []groupsError{{maxGroupLines + 1, fmt.Sprintf("the file has more than %d lines", maxGroupLines), "use a URL for look_up instead"}}
	}
	groups = make(map[string]string, lines)
	for r := (groupsReader{rest: text}); len(mistakes) < maxGroupsErrors && r.next(); {
		if r.what != "" {
			mistakes = append(mistakes, r.groupsError)
		} else if was, known := groups[r.name]; !known {
			groups[r.name] = r.group
		} else if was != r.group {
			what := fmt.Sprintf("%s is in group %s here, and in %s in line %d", quoted(r.name), quoted(r.group), quoted(was), firstLineOf(r.name, text))
			mistakes = append(mistakes, groupsError{r.line, what, "remove one of them"})
		}
	}
	return groups, mistakes
}

// firstLineOf returns the line of the first entry for name. It rescans the file, so that valid
// files need not store line numbers.
func firstLineOf(name, text string) int {
	r := groupsReader{rest: text}
	for r.next() && (r.name != name || r.what != "") {
	}
	return r.line
}

// groupsReader iterates over the entries of a file of device groups.
type groupsReader struct {
	rest      string
	separator byte // detected from the first line with two columns
	begun     bool // past the point where a header line can occur

	name, group string
	groupsError // error in the current entry, if its what field is set
}

func (r *groupsReader) next() bool {
	for r.rest != "" {
		var line string
		line, r.rest, _ = strings.Cut(r.rest, "\n")
		r.groupsError = groupsError{line: r.line + 1}
		if columns.IsSkipped(line) {
			continue
		}
		if !r.begun && columns.IsSpreadsheetHint(line) {
			r.what = "sep= is a hint for spreadsheets, not an entry"
			r.fix = "remove the line"
			return true
		}
		if !r.begun {
			r.separator = columns.FindSeparator(line)
		}
		r.what, r.fix = r.split(line)
		if r.what != "" {
			return true
		}
		if r.name == "" {
			continue
		}
		if !r.begun && groupHeader.MatchString(r.name) && clientHeader.MatchString(r.group) {
			r.what = "the header puts the group before the client"
			r.fix = "swap the columns"
			r.rest = "" // errors in the swapped entries would mislead
			return true
		}
		header := !r.begun && clientHeader.MatchString(r.name) && groupHeader.MatchString(r.group)
		r.begun = true
		if !header {
			return true
		}
	}
	return false
}

// split parses the columns of a line, or returns an error message and a fix. An empty row leaves
// r.name empty.
func (r *groupsReader) split(line string) (what, fix string) {
	format := columns.Format{Separator: r.separator, Name: "client", Value: "group", Quote: quoted}
	var m columns.Mistake
	r.name, r.group, m = format.Split(line)
	return m.Cause, m.Fix
}
