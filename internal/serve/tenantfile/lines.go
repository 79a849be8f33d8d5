package tenantfile

import (
	"bytes"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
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

const (
	// maxIgnored is the number of ignored lines that are kept for reports.
	maxIgnored = 20
	// maxLine is the length in bytes above which a line is ignored. It fits the longest key in UTF-16.
	maxLine = 64 << 10
)

// holdName matches the name of a hold. Its prefix keeps a remark in a third column from counting as one.
var holdName = regexp.MustCompile(`^hold-[A-Za-z0-9._-]{1,64}$`)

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
	skipped  int // the bytes of an overlong line that were consumed before its end
}

// consume parses the complete lines of text, and returns their length. That includes the start of an overlong line.
// isStart is set at the start of the file.
func (p *parser) consume(text []byte, isStart bool, now mono.Time) (length int) {
	if isStart && (bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff"))) {
		p.mark = slices.Clone(text[:2])
		length = 2
	}
	for {
		n := p.lineLength(text[length:])
		if rest := len(text) - length; n == 0 && rest > maxLine {
			rest &^= 1 // whole characters of UTF-16
			p.skipped += rest
			length += rest
		}
		if n == 0 {
			return length
		}
		p.lines++
		if p.skipped+n > maxLine {
			p.ignore(columns.Mistake{Cause: "the line is longer than 64 KiB"}, nil, now)
		} else {
			p.parse(text[length:length+n], now)
		}
		p.skipped = 0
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
	c, mistake := p.split(raw)
	var tenant []byte
	if mistake.Cause == "" && c.name != "" {
		p.scratch = p.settings.spell(c.name, p.scratch)
		tenant = p.scratch
		mistake = p.add(tenants.Line{Tenant: tenant, Node: nodeIn(c.node), Hold: strings.Clone(c.hold)}, now)
	}
	switch {
	case mistake.Cause != "":
		p.ignore(mistake, tenant, now)
	case tenant != nil:
		p.Ignored = slices.DeleteFunc(p.Ignored, func(i Ignored) bool { return i.tenant == string(tenant) })
	}
}

func (p *parser) ignore(m columns.Mistake, tenant []byte, now mono.Time) {
	p.Ignored = append(p.Ignored[max(0, len(p.Ignored)+1-maxIgnored):], Ignored{p.lines, m.Cause, m.Fix, now, string(tenant)})
}

// nodeIn returns the node or the word that a second column stands for.
func nodeIn(column string) core.NodeID {
	for _, word := range [...]core.NodeID{core.HeldNode, core.RemovedNode} {
		if strings.EqualFold(column, string(word)) {
			return word
		}
	}
	return core.NodeID(column)
}

func (p *parser) add(line tenants.Line, now mono.Time) columns.Mistake {
	if !utf8.Valid(line.Tenant) {
		return columns.Mistake{Cause: "the decoded name is not UTF-8"}
	}
	return columns.Mistake(p.List.Add(line, now))
}

// lineColumns holds the columns of a line. They are "" for a line without an entry.
type lineColumns struct{ name, node, hold string }

// split returns the columns of a line of the file.
func (p *parser) split(raw []byte) (lineColumns, columns.Mistake) {
	if p.mark != nil {
		raw = slices.Concat(p.mark, raw)
	}
	text, err := textfile.Decode(raw)
	if e, ok := errors.AsType[*textfile.Error](err); ok {
		return lineColumns{}, columns.Mistake{Cause: e.Cause, Fix: e.Fix}
	}
	return splitLine(string(bytes.TrimRight(text, "\r\n")), p.List.Log.Len() == 0)
}

// splitLine returns the columns of a line without its line break. isFirst is set if it may be a header.
func splitLine(line string, isFirst bool) (c lineColumns, m columns.Mistake) {
	switch {
	case columns.IsSkipped(line):
		return c, m
	case isFirst && columns.IsSpreadsheetHint(line):
		return c, columns.Mistake{Cause: "sep= is a hint for spreadsheets, not an entry", Fix: "remove the line"}
	}
	format := columns.Format{Separator: columns.FindSeparator(line), Name: "tenant", Value: "node", Quote: quote, Third: holdName}
	c.name, c.node, c.hold, m = format.SplitThree(line)
	switch {
	case isFirst && tenantHeader.MatchString(c.name) && nodeHeader.MatchString(c.node):
		return lineColumns{}, m
	case isFirst && nodeHeader.MatchString(c.name) && tenantHeader.MatchString(c.node):
		return lineColumns{}, columns.Mistake{Cause: "the header puts the node before the tenant", Fix: "swap the columns"}
	}
	return c, m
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
	return string(AppendLine(nil, s.column(key), node, ""))
}

// column returns the first column of a key's lines.
func (s Settings) column(key string) string {
	if !s.Decode {
		return columns.Quoted(key)
	}
	var escaped strings.Builder
	for _, r := range key {
		if char := string(r); r == '%' || unicode.IsControl(r) || columns.TrimBlank(char) == "" {
			escaped.WriteString(url.PathEscape(char))
		} else {
			escaped.WriteString(char)
		}
	}
	return columns.Quoted(escaped.String())
}

// canList reports whether a line can name a key. Without decode, none can name a key with a line break, for example.
func (s Settings) canList(key string) bool {
	line := s.Line(key, core.HeldNode)
	c, m := splitLine(line, false)
	return m.Cause == "" && !strings.ContainsFunc(line, unicode.IsControl) && c.name != "" && s.Spell(c.name) == key
}

// AppendLine appends a line without its line break. tenant is the first column as it is written, and hold may be "".
func AppendLine(to []byte, tenant string, node core.NodeID, hold string) []byte {
	to = append(to, tenant...)
	to = append(append(to, ','), columns.Quoted(string(node))...)
	if hold != "" {
		to = append(append(to, ','), hold...)
	}
	return to
}

// ReadNames returns the distinct names in the first column of a list of tenants, in their order. A line may have a name
// alone, or be a line of a tenants file.
func ReadNames(file []byte) (names []string, err error) {
	text, err := textfile.Decode(file)
	if err != nil {
		return nil, err
	}
	seen := map[string]bool{}
	number := 0
	for line := range strings.Lines(string(text)) {
		number++
		line = strings.TrimRight(line, "\r\n")
		c, m := splitLine(line, len(names) == 0)
		if hasOneColumn := c.name != "" && c.node == ""; m.Cause != "" && !hasOneColumn {
			return nil, errors.New(Ignored{Line: number, Cause: m.Cause, Fix: m.Fix}.String())
		}
		if c.name != "" && !seen[c.name] {
			seen[c.name] = true
			names = append(names, c.name)
		}
	}
	return names, nil
}

// isBlank reports whether the text after the last line break has no visible character.
func (p *parser) isBlank(rest []byte) bool {
	return p.skipped == 0 && columns.TrimBlank(string(textfile.Convert(slices.Concat(p.mark, rest)))) == ""
}
