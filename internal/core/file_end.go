package core

import (
	"bytes"
	"regexp"
	"strings"
)

// FileEnd describes the end of a text file, so that a version whose writer has failed midway can be recognized.
type FileEnd struct {
	Lines    int    // the number of line breaks up to the end of Last
	Last     string // the last line that is not blank, without its line break
	HasBreak bool   // Last has a line break
	Repeats  int    // the number of lines that equal Last
	Alike    int    // the number of lines with the label of Last
	Section  string // the last setting at the top level of a YAML file, such as "routes"; "" if there is none
	AllowAt  int    // the line of the allow list with which a YAML file ends, or 0
}

// EndOf returns the end of a text in UTF-8.
func EndOf(text []byte) FileEnd {
	trimmed := bytes.TrimRight(text, " \t\r\n")
	e := FileEnd{Lines: bytes.Count(trimmed, []byte("\n")), Last: string(trimmed[bytes.LastIndexByte(trimmed, '\n')+1:])}
	e.HasBreak = bytes.Contains(text[len(trimmed):], []byte("\n"))
	e.Repeats = countLines(text, e.Last)
	if label := lineLabel.FindString(e.Last); label != "" {
		e.Alike = countPrefixes(text, label)
	}
	return e
}

// EndOfYAML is like EndOf, and also finds the last section.
func EndOfYAML(text []byte) FileEnd {
	e := EndOf(text)
	for line := range bytes.Lines(text) {
		if name, _, ok := bytes.Cut(line, []byte(":")); ok && 'a' <= line[0] && line[0] <= 'z' {
			e.Section = strings.TrimSpace(string(name))
		}
	}
	if at := finalAllowList.FindIndex(text); at != nil {
		e.AllowAt = bytes.Count(text[:at[0]], []byte("\n")) + 1
	}
	return e
}

// finalAllowList matches "allow:", followed only by addresses, comments and blank lines.
var finalAllowList = regexp.MustCompile(` allow:(\s*(- +["']?[0-9a-fA-F.:/]+["']?|#.*))+\s*$`)

// lineLabel matches the part of a line that stays when its value is edited: the name of a setting, or the first word of a comment.
var lineLabel = regexp.MustCompile(`^\s*(#\s*\pL+|[\w-]+:)`)

// IsCutOffIn reports whether text looks like the first part of a new version of the file. That is so if it has lost the last section,
// or if it has lost the last line and either has fewer lines or ends within a line. A last line that is only edited, such as a list
// of nodes or a comment with a timestamp, is not lost.
func (e FileEnd) IsCutOffIn(text []byte) bool {
	now := EndOf(text)
	switch {
	case e.Section != "" && countPrefixes(text, e.Section) == 0:
		return true
	case e.AllowAt > 0 && now.HasBreak && EndOfYAML(text).AllowAt == e.AllowAt: // a revoked client must not wait
		return false
	case now.Last == e.Last || countLines(text, e.Last) >= e.Repeats:
		return false
	}
	isEdited := e.Alike > 0 && now.Alike >= e.Alike && lineLabel.FindString(now.Last) == lineLabel.FindString(e.Last)
	endsEarly := now.Lines < e.Lines || (e.HasBreak && !now.HasBreak)
	return endsEarly && !isEdited
}

func countLines(text []byte, want string) (count int) {
	for line := range bytes.Lines(text) {
		if string(bytes.TrimRight(line, " \t\r\n")) == want {
			count++
		}
	}
	return count
}

func countPrefixes(text []byte, prefix string) (count int) {
	for line := range bytes.Lines(text) {
		if len(line) >= len(prefix) && string(line[:len(prefix)]) == prefix {
			count++
		}
	}
	return count
}
