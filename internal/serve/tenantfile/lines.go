package tenantfile

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/format/columns"
	"roost/internal/format/textfile"
	"roost/internal/plan/tenants"
	"roost/internal/traffic/route"
)

// Each line is read by itself, with its own separator. So no line can make later ones unreadable, and the result does not
// depend on how many lines arrive at once.

// maxIgnored is the number of ignored lines that are kept for reports.
const maxIgnored = 20

// These match the column titles of a header line.
var (
	tenantHeader = regexp.MustCompile(`(?i)^(tenant|customer|org|organi[sz]ation|name|id|key)s?([ _-]?(id|name))?$`)
	nodeHeader   = regexp.MustCompile(`(?i)^(node|shard|server)s?([ _-]?(id|name))?$`)
)

// Ignored is a line that does not count.
type Ignored struct {
	Line       int
	Cause, Fix string
	At         mono.Time // when it was read

	tenant string // "" if the line could not be split
}

func (i Ignored) String() string {
	return strings.TrimSuffix(fmt.Sprintf("line %d: %s; %s", i.Line, i.Cause, i.Fix), "; ")
}

// parser turns the lines of a file into a list.
type parser struct {
	List *tenants.List
	// Ignored has the last few ignored lines, apart from those whose tenants have a later line that is valid.
	Ignored []Ignored

	settings Settings
	lines    int
	mark     []byte // the byte order mark of UTF-16, or nil
	scratch  []byte
}

// consume parses the complete lines of text, and returns their length. isStart is set at the start of the file.
func (p *parser) consume(text []byte, isStart bool, now mono.Time) (length int) {
	if isStart && (bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff"))) {
		p.mark = slices.Clone(text[:2])
		length = 2
	}
	for {
		n := p.lineLength(text[length:])
		if n == 0 {
			return length
		}
		p.lines++
		p.parse(text[length:length+n], now)
		length += n
	}
}

// lineLength returns the length of the first line with its line break, or 0 if it has none yet.
func (p *parser) lineLength(text []byte) int {
	if p.mark == nil {
		return bytes.IndexByte(text, '\n') + 1
	}
	lineBreak := "\n\x00"
	if p.mark[0] == 0xfe {
		lineBreak = "\x00\n"
	}
	for i := 0; i+2 <= len(text); i += 2 {
		if string(text[i:i+2]) == lineBreak {
			return i + 2
		}
	}
	return 0
}

func (p *parser) parse(raw []byte, now mono.Time) {
	name, node, mistake := p.split(raw)
	var tenant []byte
	if mistake.Cause == "" && name != "" {
		p.scratch = p.settings.spell(name, p.scratch)
		tenant = p.scratch
		mistake = p.add(tenant, node, now)
	}
	switch {
	case mistake.Cause != "":
		p.Ignored = append(p.Ignored[max(0, len(p.Ignored)+1-maxIgnored):], Ignored{p.lines, mistake.Cause, mistake.Fix, now, string(tenant)})
	case tenant != nil:
		p.Ignored = slices.DeleteFunc(p.Ignored, func(i Ignored) bool { return i.tenant == string(tenant) })
	}
}

func (p *parser) add(tenant []byte, node string, now mono.Time) columns.Mistake {
	if !utf8.Valid(tenant) {
		return columns.Mistake{Cause: "the decoded name is not UTF-8"}
	}
	if strings.EqualFold(node, string(core.HeldNode)) {
		node = string(core.HeldNode)
	}
	return columns.Mistake(p.List.Add(tenant, core.NodeID(node), now))
}

// split returns the columns of a line. They are "" for a line without an entry.
func (p *parser) split(raw []byte) (name, node string, m columns.Mistake) {
	if p.mark != nil {
		raw = slices.Concat(p.mark, raw)
	}
	text, err := textfile.Decode(raw)
	if e, ok := errors.AsType[*textfile.Error](err); ok {
		return "", "", columns.Mistake{Cause: e.Cause, Fix: e.Fix}
	}
	line := string(bytes.TrimRight(text, "\r\n"))
	isFirst := p.List.Log.Len() == 0
	switch {
	case columns.IsSkipped(line):
		return "", "", m
	case isFirst && columns.IsSpreadsheetHint(line):
		return "", "", columns.Mistake{Cause: "sep= is a hint for spreadsheets, not an entry", Fix: "remove the line"}
	}
	format := columns.Format{Separator: columns.FindSeparator(line), Name: "tenant", Value: "node", Quote: quote}
	name, node, m = format.Split(line)
	switch {
	case isFirst && tenantHeader.MatchString(name) && nodeHeader.MatchString(node):
		return "", "", m
	case isFirst && nodeHeader.MatchString(name) && tenantHeader.MatchString(node):
		return "", "", columns.Mistake{Cause: "the header puts the node before the tenant", Fix: "swap the columns"}
	}
	return name, node, m
}

// quote quotes the start of a value.
func quote(value string) string {
	const most = 60
	if len(value) > most {
		value = strings.ToValidUTF8(value[:most], "") + "…"
	}
	return strconv.Quote(value)
}

// Spell returns the key that a name in the file stands for.
func (s Settings) Spell(name string) string { return string(s.spell(name, nil)) }

func (s Settings) spell(name string, scratch []byte) []byte {
	key, _ := route.KeyOf(&core.KeyProgram{Decode: s.Decode, Lower: s.Lower}, name, slices.Grow(scratch[:0], core.MaxKey))
	return key
}

// Line returns the line that gives a key a node, without a line break.
func (s Settings) Line(key string, node core.NodeID) string {
	if s.Decode {
		key = strings.ReplaceAll(key, "%", "%25")
	}
	return columns.Quoted(key) + "," + columns.Quoted(string(node))
}

// isBlank reports whether the text after the last line break has no visible character.
func (p *parser) isBlank(rest []byte) bool {
	return columns.TrimBlank(string(textfile.Convert(slices.Concat(p.mark, rest)))) == ""
}
