// Package columns splits the lines of a file with two columns, as spreadsheets, scripts and people write them.
//
// The separator is a comma, a semicolon, a tab or a space. Quoting follows RFC 4180, but cannot span lines. A line that
// could be read in two ways is an error.
package columns

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"roost/internal/core"
)

// roundedNumber matches a long serial number that a spreadsheet has rounded.
var roundedNumber = regexp.MustCompile(`^\d([.,]\d+)?E\+\d\d$`)

// Format describes the lines of a file.
type Format struct {
	Separator   byte
	Name, Value string // what the columns hold, for messages: "client" and "group"
	// Quote quotes a value for a message.
	Quote func(string) string
	// Third matches the values that a third column may have. If it is nil, there is no such column.
	Third *regexp.Regexp
}

// Mistake is why a line cannot be read. Its Cause is "" for a good line.
type Mistake struct{ Cause, Fix string }

// IsSkipped reports whether a line is blank, or a comment.
func IsSkipped(line string) bool {
	bare := TrimBlank(line)
	return bare == "" || bare[0] == '#'
}

// IsSpreadsheetHint reports whether a line names the separator, as in "sep=;".
func IsSpreadsheetHint(line string) bool {
	return strings.HasPrefix(strings.TrimPrefix(TrimBlank(line), `"`), "sep=")
}

// Split returns the columns of a line. Both are "" for an empty row.
func (f *Format) Split(line string) (name, value string, m Mistake) {
	name, value, _, m = f.SplitThree(line)
	return name, value, m
}

// SplitThree is like Split, and also returns the third column, which may be "".
func (f *Format) SplitThree(line string) (name, value, third string, m Mistake) {
	if !utf8.ValidString(line) {
		return "", "", "", Mistake{"the line is not UTF-8", "save the file as CSV in UTF-8"}
	}
	if f.Separator == ' ' {
		if strings.ContainsAny(line, ",;") && !strings.Contains(line, `"`) {
			return "", "", "", Mistake{"the line has a comma or a semicolon, but the first line is separated by spaces", "if the first line is a title, begin it with #"}
		}
		line = strings.ReplaceAll(line, "\t", " ")
	}
	name, line, m.Cause = cutColumn(line, f.Separator)
	if m.Cause == "" {
		value, line, m.Cause = cutColumn(line, f.Separator)
	}
	if m.Cause == "" && f.Third != nil && line != "" {
		if column, rest, _ := cutColumn(line, f.Separator); f.Third.MatchString(column) {
			third = column
			line = rest
		}
	}
	switch {
	case m.Cause != "":
		m.Fix = "put the whole value in double quotes, and comments on lines of their own"
	case strings.Trim(TrimBlank(line), " \t,;\"") != "":
		m = Mistake{"the line has more than two columns", fmt.Sprintf("keep the %s and its %s, and quote values that contain %q", f.Name, f.Value, f.Separator)}
	case name == "" && value != "":
		m.Cause = fmt.Sprintf("%s %s has no %s", f.Value, f.Quote(value), f.Name)
	case name != "" && value == "":
		m = Mistake{fmt.Sprintf("%s has no %s", f.Quote(name), f.Value), "write two columns, with the same separator in all lines, or begin the line with #"}
	case max(len(name), len(value)) > core.MaxKey:
		m.Cause = fmt.Sprintf("a value has more than %d bytes", core.MaxKey)
	case strings.Contains(name, "E+") && roundedNumber.MatchString(name):
		m = Mistake{fmt.Sprintf("%s is a number that a spreadsheet has rounded", f.Quote(name)), "format the column as text, and enter the values again"}
	}
	return name, value, third, m
}

// FindSeparator guesses the separator of a line, preferring the characters least likely to be part of a value.
func FindSeparator(line string) byte {
	line = TrimBlank(line)
	for _, separator := range []byte("\t;,") {
		if strings.IndexByte(line, separator) < 0 {
			continue
		}
		if first, rest, what := cutColumn(line, separator); what == "" && TrimBlank(rest) != "" && !strings.HasSuffix(first, ",") && strings.Count(rest, `"`)%2 == 0 {
			return separator
		}
	}
	if i := strings.IndexAny(line, ";,"); i >= 0 {
		return line[i]
	}
	return ' '
}

// cutColumn cuts the first value from a line.
func cutColumn(line string, separator byte) (column, rest, mistake string) {
	line = TrimBlank(line)
	if !strings.HasPrefix(line, `"`) {
		column, rest, _ = strings.Cut(line, string(rune(separator)))
		if strings.Contains(column, " # ") {
			return "", "", "# may begin a comment or be part of the value"
		}
		if column = TrimBlank(column); len(column) > 1 && column[0] == '\'' && column[len(column)-1] == '\'' {
			return "", "", "single quotes may enclose the value or be part of it"
		}
		return column, rest, ""
	}
	for i := 1; i < len(line); i++ {
		if strings.HasPrefix(line[i:], `""`) {
			i++
		} else if line[i] == '"' {
			after, rest, _ := strings.Cut(line[i+1:], string(rune(separator)))
			if TrimBlank(after) != "" {
				return "", "", "text follows a closing quote"
			}
			return strings.ReplaceAll(TrimBlank(line[1:i]), `""`, `"`), rest, ""
		}
	}
	return "", "", "a quote is not closed in its line"
}

// TrimBlank trims invisible characters: spaces, zero-width spaces and the DOS end-of-file mark.
func TrimBlank(s string) string {
	isVisibleASCII := func(c byte) bool { return ' ' < c && c < utf8.RuneSelf }
	if s == "" || (isVisibleASCII(s[0]) && isVisibleASCII(s[len(s)-1])) { // saves a fifth of the time for a large file
		return s
	}
	return strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || r == '\u200b' || r == 0x1a })
}

// Quoted returns a value as Split reads it back, with quotes only if it needs them.
func Quoted(value string) string {
	if !strings.ContainsAny(value, " \t,;\"'#") {
		return value
	}
	return `"` + strings.ReplaceAll(value, `"`, `""`) + `"`
}
