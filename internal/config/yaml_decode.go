package config

import (
	"cmp"
	"fmt"
	"hash"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/format/jwt"
	"roost/internal/traffic/route"
)

// maxValues limits the number of values read, because nested aliases can expand to any number. It
// is five times the number in the largest files. Defaults do not count.
const maxValues = 1 << 19

// maxText limits the total size of all values after alias expansion, because the effective
// configuration holds them all.
const maxText = 2 * MaxFile

// decoder decodes the YAML nodes of one configuration. It appends problems to found and continues.
type decoder struct {
	system
	file       string
	source     core.Source
	lines      []string
	flags      map[*yaml.Node]flagOrigin // the flag behind each YAML node; nil for files
	digest     hash.Hash                 // hash of the text and the variables that it uses
	valuesLeft int                       // remaining budget of values
	bytesLeft  int                       // remaining budget of bytes
	files      []string                  // other files that are reread only on a reload
	lookups    map[string]*core.Lookup   // keyed by file name
	contents   map[string]fileContent    // keyed by file name
	usersFiles []string                  // the htpasswd files that were validated
	renders    bool                      // other programs may serve the listeners
	found      Diagnostics
	wrong      map[*yaml.Node]bool // scalars with an error, to suppress follow-up errors
	collect    *declarations       // if non-nil, collect settings instead of decoding
	expanded   expansions
	tokenCache *jwt.Cache // nil until a key verifies tokens

	// Thousands of pools and routes declare the same settings, so their parts are made only once.
	keys     map[string]*yaml.Node // by name; keys of the effective configuration
	defaults map[defaultKey]*defaultNodes
	kinds    map[valueRange]string
	sections map[sectionKey][]setting

	conceals map[string]bool   // by the path of each route that has been read; see route.Conceals
	doubts   []conditionAdvice // about the route that is being read

	advised map[givenAdvice]struct{}
	runes   map[int][]rune // by line number; only the lines that lacksColon has examined
}

// cached returns (*m)[key], which it first sets to the result of create if it is missing.
func cached[K comparable, V any](m *map[K]V, key K, create func(K) V) V {
	v, ok := (*m)[key]
	if !ok {
		if *m == nil {
			*m = map[K]V{}
		}
		v = create(key)
		(*m)[key] = v
	}
	return v
}

// value is the YAML value of one setting, with the context needed for diagnostics.
type value struct {
	n         *yaml.Node // never an alias; nil if omitted
	parent    *yaml.Node // enclosing node, where diagnostics point if n is omitted
	path      string     // path for diagnostics, such as pools.fn.health
	kind      string     // description of the accepted values
	off       int        // byte offset into the text, for diagnostics
	effective *yaml.Node // this value's node in the effective configuration, or nil

	words  []string // keywords, accepted in any spelling (see findWord)
	preset bool     // the value is a default
}

// atOffset returns a copy of v whose diagnostics point off bytes into its text.
func (v value) atOffset(off int) value {
	v.off = off
	return v
}

func (v value) written() bool { return v.n != nil }

// isExplicit reports whether the user set the value explicitly.
func (v value) isExplicit() bool { return v.n != nil && !v.preset }

// fail adds an error. fix may be "".
func (d *decoder) fail(v value, code Code, fix, format string, args ...any) {
	d.report(v, Diagnostic{Severity: Error, Code: code, Message: fmt.Sprintf(format, args...), Fix: fix}, format)
}

// warn adds a warning. One about a route's condition is advice, and may become an error. That excludes CodeUnreachable,
// which concerns the order of routes: an earlier route may take requests from a restriction on purpose.
func (d *decoder) warn(v value, code Code, fix, format string, args ...any) {
	if _, ok := routeOfCondition(v); ok && v.isExplicit() && code != CodeUnreachable {
		d.advise(v, code, doubt(fmt.Sprintf(format, args...), fix))
		return
	}
	d.report(v, Diagnostic{Severity: Warning, Code: code, Message: fmt.Sprintf(format, args...), Fix: fix}, format)
}

// failSyntax adds an error from package route, at its offset in the text.
func (d *decoder) failSyntax(v value, code Code, err error) {
	se, ok := err.(*route.SyntaxError)
	if !ok {
		d.fail(v, code, "", "%v", err)
		return
	}
	d.fail(v.atOffset(se.Off), code, didYouMean(se.Got, se.Known), "%s", hidePasswords(se.Msg))
}

// report adds g, whose message was made from format, at the position of v.
func (d *decoder) report(v value, g Diagnostic, format string) {
	if d.found.count(g.Severity) > maxDiagnostics {
		return // computing positions is slow, and a file may have tens of thousands of errors
	}
	n := v.n
	if n == nil || v.preset {
		n = v.parent
	}
	if v.n != nil && v.n.Kind == yaml.ScalarNode && g.Severity == Error {
		if d.wrong[n] {
			return
		}
		if d.wrong == nil {
			d.wrong = map[*yaml.Node]bool{}
		}
		d.wrong[n] = true
	}
	g.Path = v.path
	g.Message = d.expanded.hideInMessage(g.Message, v.path, format)
	g.Fix = d.expanded.hideInMessage(g.Fix, v.path, "")
	if flag, ok := d.flags[n]; ok {
		g.Path = flag.name
		if flag.typed {
			g.excerpt = n.Value
			g.Col = 1 + utf8.RuneCountInString(n.Value[:min(v.off, len(n.Value))])
		}
	} else if d.flags == nil {
		g.File = d.file
		if n != nil {
			g.Line = n.Line
			g.Col = n.Column + d.offsetInScalar(n, v.off)
		}
	}
	d.add(g)
}

// offsetInScalar returns the number of characters in the file between the start of scalar n and its
// byte off. It returns 0, which is close enough, unless the text up to off appears verbatim: on one
// line, without escapes or environment variables.
func (d *decoder) offsetInScalar(n *yaml.Node, off int) int {
	if off == 0 || n.Kind != yaml.ScalarNode || n.Line < 1 || n.Line > len(d.lines) || off > len(n.Value) {
		return 0
	}
	quote := 0
	if n.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) != 0 {
		quote = 1
	}
	line := []rune(d.lines[n.Line-1])
	from := n.Column - 1 + quote
	if from > len(line) || !strings.HasPrefix(string(line[from:]), n.Value[:off]) {
		return 0
	}
	return quote + utf8.RuneCountInString(n.Value[:off])
}

// add records a diagnostic, up to maxDiagnostics per severity.
func (d *decoder) add(g Diagnostic) {
	if g.Severity == "" {
		g.Severity = Error
	}
	switch n := d.found.count(g.Severity); {
	case n > maxDiagnostics:
		return
	case n == maxDiagnostics:
		g = Diagnostic{Severity: g.Severity, Code: CodeTooMany, File: d.file, Line: len(d.lines), Col: 1, Message: fmt.Sprintf("too many problems; only the first %d are shown", maxDiagnostics)}
	case g.Line > 0 && g.Line <= len(d.lines):
		g.excerpt = d.lines[g.Line-1]
	}
	d.found = append(d.found, g)
}

// setting declares one setting of a section.
type setting struct {
	name     string
	kind     string // description of the accepted values
	def      string // default in YAML syntax, if any
	doc      string // meaning of the setting, and the reason for its default
	required bool
	nested   bool     // section or collection; read even if omitted, for its defaults
	words    []string // keywords, in any spelling; defaults to off if kind lists it
	read     func(value)
	// readPlain is used if read is nil. It does not retain its value, and records an effective value
	// that depends only on the text. All uses of the default can therefore share that node.
	readPlain func(value)
	into      any  // pointer to the only result of readPlain; may be nil
	ifWritten bool // nested, but without defaults, so it is not read if omitted

	// The first readDefault sets these.
	nodes  *defaultNodes
	parsed any // the default's value for into
}

// reader returns the function that reads the setting's value.
func (s *setting) reader() func(value) {
	if s.read != nil {
		return s.read
	}
	return s.readPlain
}

// storeIn returns a setting that also stores its value in at, for later checks.
func (s setting) storeIn(at *value) setting {
	read := s.reader()
	s.read = func(v value) {
		*at = v
		read(v)
	}
	return s
}

// sectionKey identifies a section whose settings store their values in draft.
type sectionKey struct {
	draft any
	name  string
}

// declareOnce returns the result of declare, which it calls only once for each draft and name.
// Declaring settings costs as much as reading them, so all pools are read into one draft and then
// copied, and so are all routes. declare must not depend on the draft's contents.
func (d *decoder) declareOnce(draft any, name string, declare func(*decoder) []setting) []setting {
	return cached(&d.sections, sectionKey{draft, name}, func(sectionKey) []setting { return declare(d) })
}

// section decodes a mapping with the given settings, using defaults for omitted ones. Settings are
// read in declaration order, not file order.
func (d *decoder) section(v value, settings ...setting) {
	if d.collect != nil {
		d.collectSettings(v, settings)
		return
	}
	var written []member
	if v.written() {
		written = d.knownMembers(v, settings)
	}
	if v.effective != nil {
		v.effective.Content = slices.Grow(v.effective.Content, 2*len(settings))
	}
	for i := range settings {
		s := &settings[i]
		m, ok := find(written, s.name)
		if !ok && s.def == "" && (!s.nested || s.ifWritten) {
			if s.required {
				d.fail(value{parent: v.position(), path: v.path}, CodeMissing, "", "%q is missing; expected: %s", s.name, s.kind)
			}
			continue
		}
		if !ok {
			d.readDefault(v, s)
			continue
		}
		m.value.effective = v.effectiveEntry(cached(&d.keys, s.name, textNode), nil)
		s.readValue(m.value)
		d.expanded.noteSetting(m.value)
	}
}

// readValue reads v as the value of s.
func (s *setting) readValue(v value) {
	v.kind = s.kind
	v.words = s.keywords()
	s.reader()(v)
}

// keywords returns the keywords that the setting accepts in any spelling.
func (s *setting) keywords() []string {
	if s.words == nil && (strings.HasSuffix(s.kind, "or "+off) || strings.HasPrefix(s.kind, off+",")) {
		return []string{off}
	}
	return s.words
}

// defaultKey identifies the default of a setting.
type defaultKey struct{ name, kind, def string }

// defaultNodes holds the nodes that all uses of a default share.
type defaultNodes struct {
	key       *yaml.Node
	value     *yaml.Node // nil for an omitted section
	effective *yaml.Node // set by the first use of a setting with readPlain
}

func newDefaultNodes(k defaultKey) *defaultNodes {
	nodes := &defaultNodes{key: textNode(k.name)}
	if k.def != "" {
		nodes.value = &yaml.Node{Kind: yaml.ScalarNode, Value: k.def}
		nodes.value.Tag = nodes.value.ShortTag() // otherwise each call of ShortTag parses the text
	}
	return nodes
}

// readDefault reads a setting that the given section omits.
func (d *decoder) readDefault(section value, s *setting) {
	if s.nodes == nil {
		s.nodes = cached(&d.defaults, defaultKey{s.name, s.kind, s.def}, newDefaultNodes)
	}
	nodes := s.nodes
	v := value{n: nodes.value, parent: section.position(), path: section.path, preset: true}
	if s.read == nil && nodes.effective != nil {
		section.effectiveEntry(nodes.key, nodes.effective)
		if s.parsed != nil {
			if d.countBytes(v, s.def) {
				reflect.ValueOf(s.into).Elem().Set(reflect.ValueOf(s.parsed))
			}
			return
		}
	} else {
		v.path = join(section.path, s.name)
		v.effective = section.effectiveEntry(nodes.key, nil)
		if s.read == nil {
			nodes.effective = v.effective
		}
	}
	s.readValue(v)
	if s.read == nil && s.into != nil {
		s.parsed = reflect.ValueOf(s.into).Elem().Interface()
	}
}

// knownMembers returns the members of a section, and reports those that are not among its settings.
func (d *decoder) knownMembers(v value, settings []setting) []member {
	taken := map[string]bool{}
	hints := d.commaHints(v.n)
	return d.members(v, func(key value) bool {
		if n, ok := declaredName(settings, key.n.Value); ok {
			if taken[n] {
				d.fail(key, CodeDuplicate, "", "%s appears twice, in two spellings", quoted(n))
			}
			taken[n] = true
			return true
		}
		fix := cmp.Or(hints[key.n], foreignHint(key.n.Value))
		if fix == "" && d.found.count(Error) <= maxDiagnostics {
			fix = unknownSettingHint(v, key.n.Value, settingNames(settings))
		}
		d.fail(key, CodeUnknown, fix, "unknown setting %s", quoted(key.n.Value))
		return false
	})
}

// declaredName returns the setting name that written is a spelling of.
func declaredName(settings []setting, written string) (name string, ok bool) {
	for i := range settings {
		if s := &settings[i]; sameName(s.name, written) {
			return s.name, true
		}
	}
	return "", false
}

func settingNames(settings []setting) []string {
	names := make([]string, len(settings))
	for i := range settings {
		names[i] = settings[i].name
	}
	return names
}

// position returns the node that diagnostics about omissions in v point to. It returns nil for the
// root.
func (v value) position() *yaml.Node {
	if v.path == "" {
		return nil
	}
	if v.n != nil {
		return v.n
	}
	return v.parent
}

func join(path, name string) string {
	if path == "" {
		return name
	}
	return path + "." + name
}

func (v value) itemPath(i int) string { return v.path + "[" + strconv.Itoa(i) + "]" }

// member is one entry of a mapping.
type member struct{ key, value value }

func find(ms []member, name string) (member, bool) {
	for i := range ms {
		if sameName(name, ms[i].key.n.Value) {
			return ms[i], true
		}
	}
	return member{}, false
}

// contains reports whether the setting at a dotted path inside v is written.
func (v value) contains(path string) bool {
	n := v.n
	for name := range strings.SplitSeq(path, ".") {
		i := memberIndex(n, name)
		if i < 0 {
			return false
		}
		n = cmp.Or(n.Content[i].Alias, n.Content[i])
	}
	return true
}

// memberIndex returns the index of a setting's value in n.Content, or -1. n may be nil.
func memberIndex(n *yaml.Node, name string) int {
	if n == nil || n.Kind != yaml.MappingNode {
		return -1
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		if sameName(name, n.Content[i].Value) {
			return i + 1
		}
	}
	return -1
}

// sameName reports whether written is a spelling of the setting name. For example, OnMissingKey and
// on-missing-key both match on_missing_key.
func sameName(name, written string) bool {
	i := 0
	for j := range len(written) {
		c := written[j]
		if c == '_' || c == '-' {
			continue
		}
		for i < len(name) && name[i] == '_' {
			i++
		}
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		if i == len(name) || name[i] != c {
			return false
		}
		i++
	}
	return i == len(name)
}

// members returns the entries of a mapping whose keys are scalar, unique and accepted by known.
// Other entries are reported as errors. An omitted or null value counts as an empty mapping.
func (d *decoder) members(v value, known func(key value) bool) []member {
	if !v.written() || isNull(v.n) || !d.countValue(v) {
		return nil
	}
	if v.n.Kind != yaml.MappingNode {
		d.wrongKind(v)
		return nil
	}
	ms := make([]member, 0, len(v.n.Content)/2)
	seen := map[string]int{}
	for i := 0; i+1 < len(v.n.Content); i += 2 {
		k := v.n.Content[i]
		n := v.n.Content[i+1]
		key := value{n: k, path: v.path}
		switch {
		case k.Kind != yaml.ScalarNode:
			d.fail(key, CodeKind, "", "a setting name must be a plain string")
		case k.Value == "<<" && k.Style == 0:
			d.fail(key, CodeYAML, "give a block an anchor (&name) and reuse the whole block elsewhere (*name)", "merge keys are not supported")
		case !d.checkPlain(key):
		case seen[k.Value] > 0:
			d.fail(key, CodeDuplicate, fmt.Sprintf("the first is in line %d", seen[k.Value]), "%s appears twice", quoted(k.Value))
		case known(key):
			ms = append(ms, member{key, d.value(n, join(v.path, clip(k.Value)))})
		}
		if seen[k.Value] == 0 {
			seen[k.Value] = max(k.Line, 1)
		}
	}
	return ms
}

// eachEntry reads a mapping with user-chosen keys, such as pools. most is the maximum number of
// entries.
func (d *decoder) eachEntry(v value, what string, most int, read func(key, val value)) {
	if d.collect != nil {
		d.collectEntry(v, what, read)
		return
	}
	if v.written() && v.n.Kind == yaml.MappingNode && !d.atMost(v, len(v.n.Content)/2, most) {
		return
	}
	d.checkCommas(v)
	for _, m := range d.members(v, func(value) bool { return true }) {
		if !d.countBytes(m.key, m.key.n.Value) {
			return
		}
		m.key.path = m.value.path
		m.value.effective = v.effectiveEntry(nameNode(m.key.n), nil)
		read(m.key, m.value)
		d.expanded.noteSetting(m.value)
	}
}

// eachItem reads a list. most is the maximum number of items.
func (d *decoder) eachItem(v value, most int, read func(value)) {
	if d.collect != nil {
		d.collectItem(v, read)
		return
	}
	if !v.written() {
		return
	}
	v.setEffectiveList()
	if isNull(v.n) {
		return
	}
	if v.n.Kind != yaml.SequenceNode {
		d.wrongKind(v)
		return
	}
	if !d.atMost(v, len(v.n.Content), most) || !d.countValue(v) {
		return
	}
	for i, n := range v.n.Content {
		item := d.value(n, v.itemPath(i))
		item.kind = v.kind
		item.words = v.words
		item.effective = v.effectiveItem()
		read(item)
	}
}

// oneOrMore reads a list, or a single value as a list of one.
func (d *decoder) oneOrMore(v value, most int, read func(value)) {
	if d.collect != nil {
		d.collect.shape(v).single = true
	}
	if v.written() && v.n.Kind != yaml.SequenceNode && !isNull(v.n) {
		read(v)
		return
	}
	d.eachItem(v, most, read)
}

func (d *decoder) atMost(v value, n, most int) bool {
	if n > most {
		d.fail(v, CodeTooMany, "", "too many entries: %d; the maximum is %d", n, most)
	}
	return n <= most
}

// value returns the value for n, following an alias. One step is enough, because an alias cannot
// have an anchor.
func (d *decoder) value(n *yaml.Node, path string) value {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	return value{n: n, path: path}
}

// item returns item i of a value that oneOrMore has read.
func (d *decoder) item(v value, i int) value {
	if v.n.Kind != yaml.SequenceNode {
		return v
	}
	return d.value(v.n.Content[i], v.itemPath(i))
}

// countValue counts a value against maxValues, and checks it with checkPlain.
func (d *decoder) countValue(v value) bool {
	if v.preset {
		return true
	}
	d.valuesLeft--
	if d.valuesLeft == 0 {
		d.fail(v, CodeTooLarge, "", "the aliases expand to more than %d values", maxValues)
	}
	return d.valuesLeft > 0 && d.checkPlain(v)
}

// countBytes counts text against maxText.
func (d *decoder) countBytes(v value, text string) bool {
	if d.bytesLeft >= 0 && d.bytesLeft < len(text) {
		d.fail(v, CodeTooLarge, "", "the aliases expand to more than %d MiB", maxText>>20)
	}
	d.bytesLeft -= len(text)
	return d.bytesLeft >= 0
}

// checkPlain rejects YAML tags other than !!str: each setting determines its own type, and silently ignoring a tag
// would mislead. It also rejects lookalike characters.
func (d *decoder) checkPlain(v value) bool {
	if v.n.Style&yaml.TaggedStyle == 0 || isLiteral(v.n) {
		return d.plainText(v)
	}
	d.fail(v, CodeYAML, "remove it", "the YAML tag %s is not supported", clip(v.n.Tag))
	return false
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

func (d *decoder) wrongKind(v value) {
	is := map[yaml.Kind]string{yaml.SequenceNode: "a list", yaml.MappingNode: "a block of settings", yaml.ScalarNode: "a plain value"}[v.n.Kind]
	fix := ""
	if v.n.Kind == yaml.MappingNode && len(v.n.Content) == 2 && isNull(v.n.Content[1]) {
		fix = fmt.Sprintf(`a string in braces needs quotes, as in "{%s}"`, clip(v.n.Content[0].Value))
	}
	if name, _, ok := strings.Cut(v.n.Value, ":"); ok && v.n.Kind == yaml.ScalarNode && isVariable(name) {
		fix = "add a space after the colon"
	}
	if example := shapeHint(v); example != "" && (fix == "" || plainAddress.MatchString(v.n.Value)) {
		fix = example
	}
	if isNull(v.n) {
		is = "empty"
	}
	d.fail(v, CodeKind, fix, "this is %s; expected: %s", is, v.kind)
}

// quoted quotes user input for a message, truncating it if it is long.
func quoted(s string) string { return fmt.Sprintf("%q", clip(s)) }

// clip prepares s for a message: it masks passwords, and truncates a long text.
func clip(s string) string {
	const most = 60
	if strings.ContainsAny(s, "@?") { // avoids the search for most mapping keys
		s = hidePasswords(s)
	}
	if utf8.RuneCountInString(s) <= most {
		return s
	}
	return string([]rune(s)[:most]) + "..."
}
