package config

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// YAML reads a command's text before splitWords does, and can change its meaning in two ways. It folds a line break
// into a space, so that a continuation looks like an escaped space. And it takes a word such as #ops for a comment.

// prepareCommand makes scalar v ready for splitWords, and reports whether its meaning is clear. Call it before
// variables are expanded.
func (d *decoder) prepareCommand(v value) bool {
	return d.checkCommandComment(v) && d.restoreContinuations(v)
}

// prepareSeedCommands calls prepareCommand for the exec: sources in v, which is one text or a list.
func (d *decoder) prepareSeedCommands(v value) bool {
	if !v.written() || v.n.Kind == yaml.MappingNode {
		return true
	}
	ok := true
	for i := range max(1, len(v.n.Content)) {
		item := v
		if len(v.n.Content) > 0 {
			item = d.item(v, i)
		}
		if !hasSeedCommand(item.n.Value) {
			continue
		}
		ok = d.prepareCommand(item) && ok
		// A source is trimmed, which would leave the backslash of its last line without the line break.
		if text, cut := strings.CutSuffix(item.n.Value, "\\\n"); cut && !isEscaped([]byte(text), len(text)) {
			item.n.Value = text
		}
	}
	return ok
}

// checkCommandComment refuses a comment after a plain scalar if it looks like the command's next word, or cuts a
// quoted word in two.
func (d *decoder) checkCommandComment(v value) bool {
	if v.n.Style&(blockStyles|quotedStyles) != 0 {
		return true
	}
	var last sourceChar
	for c := range d.sourceChars(v.n) {
		last = c
	}
	if last.line == 0 || utf8.RuneCountInString(v.n.Value[last.off:]) != 1 {
		return true
	}
	comment, ok := strings.CutPrefix(strings.TrimLeft(d.after(last), blanks), "#")
	if !ok {
		return true
	}
	at := d.atByte(v, last.line, len(d.lines[last.line-1])-len(comment)-1)
	first, _ := utf8.DecodeRuneInString(comment)
	_, err := splitWords(v.n.Value)
	switch {
	case err.fault == unclosedQuote && strings.Contains(comment, v.n.Value[err.off:err.off+1]):
		d.fail(at, CodeValue, "write | in place of the command, and the command on the next line, indented", "YAML ends the command at this #, although it is in quotes")
	case unicode.IsLetter(first) || unicode.IsDigit(first):
		d.fail(at, CodeValue, `write \# if it begins an argument, or put a space after it if it begins a comment`, "YAML ends the command at this #")
	default:
		return true
	}
	return false
}

// restoreContinuations puts back the line breaks that YAML has removed after backslashes. It changes the node,
// because the effective configuration shows the text of a command with variables, and must mean the same.
func (d *decoder) restoreContinuations(v value) bool {
	if !strings.Contains(v.n.Value, `\`) {
		return true
	}
	text := []byte(v.n.Value)
	for c := range d.sourceChars(v.n) {
		if text[c.off] != '\\' || strings.Trim(d.after(c), blanks) != "" || isEscaped(text, c.off) {
			continue
		}
		rest := v.n.Value[c.off+1:]
		gap := rest[:len(rest)-len(strings.TrimLeft(rest, spaces))]
		endsWord := c.off > 0 && (strings.IndexByte(spaces, text[c.off-1]) < 0 || (text[c.off-1] != '\n' && isEscaped(text, c.off-1)))
		switch {
		case endsWord && len(gap) == 1 && gap != rest && v.n.Style&yaml.LiteralStyle == 0:
			d.fail(d.atByte(v, c.line, c.start), CodeValue, "put a space before the backslash, or write the word on one line",
				"YAML folds the line break after this backslash, so it is unclear whether the word ends here")
			return false
		case strings.Contains(gap, "\n"):
		case gap == rest && len(gap) <= len(d.after(c)): // YAML has removed the last line break
			text = append(text, '\n')
		case gap != "":
			text[c.off+len(gap)] = '\n'
		}
	}
	v.n.Value = string(text)
	return true
}

// isEscaped reports whether an odd number of backslashes precedes text[i].
func isEscaped(text []byte, i int) bool {
	escaped := false
	for ; i > 0 && text[i-1] == '\\'; i-- {
		escaped = !escaped
	}
	return escaped
}
