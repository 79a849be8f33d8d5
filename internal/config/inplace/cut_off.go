package inplace

// This file recognizes a file that has lost its end.

import (
	"bytes"
	"regexp"
	"slices"

	"roost/internal/core"
	"roost/internal/format/textfile"
)

// hasLostLastRoutes reports whether the last routes of was are gone, and fewer new ones stand in their place.
func hasLostLastRoutes(was, now *core.Config) bool {
	after := map[string]int{} // by match: the number of routes that follow it
	for i, rt := range now.Routes {
		after[signature(&rt.Match)] = len(now.Routes) - 1 - i
	}
	for i, rt := range slices.Backward(was.Routes) {
		if following, isKept := after[signature(&rt.Match)]; isKept {
			return following < len(was.Routes)-1-i
		}
	}
	return len(now.Routes) < len(was.Routes)
}

// revokesLastClients reports whether the route or rule with which the file ends admits fewer clients. That explains lost
// lines, and a revoked client must not wait.
func revokesLastClients(was, now *core.Config, section string) bool {
	lastClients := func(cfg *core.Config) core.Networks {
		switch {
		case section == "routes" && len(cfg.Routes) > 0:
			return accessOf(cfg.Routes[len(cfg.Routes)-1]).clients
		case section == "announced" && len(cfg.Announced) > 0:
			return cfg.Announced[len(cfg.Announced)-1].Allow
		}
		return nil
	}
	before, after := lastClients(was), lastClients(now)
	return after != nil && before.Covers(after) && !after.Covers(before)
}

// lineLabel matches the part of a line that stays when its value is edited: the name of a setting, or the first word of a comment.
var lineLabel = regexp.MustCompile(`^\s*(#\s*\pL+|[\w-]+:)`)

// IsCutOff reports whether the text now lacks the last line of was, and either has fewer lines or ends within a line.
// A last line that is only edited, such as a list of nodes or a comment with a timestamp, is not lost.
func IsCutOff(was, now []byte) bool {
	a, b := endOf(was), endOf(now)
	isKept := func(start []byte) bool { return countLines(b.text, start) >= countLines(a.text, start) }
	label := lineLabel.Find(a.last)
	isEdited := label != nil && bytes.HasPrefix(b.last, label) && isKept(label)
	endsEarly := b.lines < a.lines || (a.hasBreak && !b.hasBreak)
	return endsEarly && !isEdited && !bytes.Equal(a.last, b.last) && !isKept(a.last)
}

// end describes the last line of a text that is not blank.
type end struct {
	text, last []byte
	lines      int
	hasBreak   bool
}

func endOf(file []byte) end {
	whole := textfile.Convert(file)
	text := bytes.TrimRight(whole, " \t\r\n")
	return end{text, text[bytes.LastIndexByte(text, '\n')+1:], bytes.Count(text, []byte("\n")), bytes.Contains(whole[len(text):], []byte("\n"))}
}

// countLines returns the number of lines that begin with start.
func countLines(text, start []byte) (count int) {
	for line := range bytes.Lines(text) {
		if bytes.HasPrefix(line, start) {
			count++
		}
	}
	return count
}

func hasLostLastSection(was, now []byte) bool {
	section := lastSection(was)
	return section != "" && countLines(textfile.Convert(now), []byte(section)) == 0
}

// lastSection returns the last setting at the top level of a YAML file, such as "routes", or "".
func lastSection(file []byte) (section string) {
	for line := range bytes.Lines(textfile.Convert(file)) {
		if name, _, ok := bytes.Cut(line, []byte(":")); ok && 'a' <= line[0] && line[0] <= 'z' {
			section = string(bytes.TrimSpace(name))
		}
	}
	return section
}
