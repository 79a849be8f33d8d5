package route

// This file compiles regular expressions for paths.

import (
	"errors"
	"math/bits"
	"net/url"
	"regexp/syntax"
	"strings"

	"roost/internal/core"
)

// maxConsumers limits the characters and classes of an expression, after its repetitions are expanded.
const maxConsumers = core.MaxStates - firstConsumer

// AddRegexp compiles a regular expression (RE2 syntax) and adds it to the paths of m. Errors are of type
// *SyntaxError.
func AddRegexp(m *core.Match, text string) error {
	program, err := parsePathRegexp(text)
	if err != nil {
		return err
	}
	b := automatonBuilder{program: program, states: map[uint32]int{}}
	for pc := range program.Inst {
		if consumes(&program.Inst[pc]) {
			b.states[uint32(pc)] = firstConsumer + len(b.states)
		}
	}
	if len(b.states) > maxConsumers {
		return errorAt(0, "a regular expression for a path has at most %d characters and classes, and x{9} counts as 9; write a list of shorter ones, or + for a count", maxConsumers)
	}
	re := b.build(text)
	if isEmpty(statesAfter(re, "/")) {
		return errorAt(0, "this regular expression matches no path, because a path begins with a slash; begin it with ^/")
	}
	m.Paths = append(m.Paths, core.Pattern{Segments: []core.Segment{{Rest: true, Capture: -1}}, Text: "~ " + text, Regexp: re})
	return nil
}

func parsePathRegexp(text string) (*syntax.Prog, error) {
	switch {
	case text == "":
		return nil, errorAt(0, "the regular expression is empty; leave the setting out for any path")
	case len(text) > MaxText:
		return nil, errorAt(MaxText, "a regular expression has at most %d bytes", MaxText)
	case strings.HasPrefix(text, "~ "), strings.HasPrefix(text, "~^"), strings.HasPrefix(text, "~*"):
		return nil, errorAt(0, "write the regular expression without nginx's ~; for ~*, begin it with (?i)")
	}
	for i, c := range text {
		if c <= ' ' || c > '~' {
			return nil, errorAt(i, "clients send %q percent-encoded; write %s", c, url.PathEscape(string(c)))
		}
	}
	tree, err := syntax.Parse(text, syntax.Perl|syntax.DotNL)
	if se, ok := errors.AsType[*syntax.Error](err); ok {
		at := max(strings.Index(text, se.Expr), 0)
		if strings.HasPrefix(se.Expr, "(?!") || strings.HasPrefix(se.Expr, "(?=") {
			return nil, errorAt(at, "lookahead is not supported; give the paths that are exceptions an earlier route")
		}
		return nil, errorAt(at, "%s: %q", se.Code, se.Expr)
	}
	if err != nil {
		return nil, errorAt(0, "%v", err)
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return nil, errorAt(0, "%v", err)
	}
	for i := range program.Inst {
		switch inst := &program.Inst[i]; {
		case inst.Op == syntax.InstEmptyWidth && syntax.EmptyOp(inst.Arg)&(syntax.EmptyWordBoundary|syntax.EmptyNoWordBoundary) != 0:
			return nil, errorAt(0, `\b and \B are not supported in a path; write (/|$) for the end of a segment`)
		case consumes(inst) && !matchesVisibleASCII(inst):
			c := string(inst.Rune[len(inst.Rune)-1])
			return nil, errorAt(0, "clients send %q percent-encoded, so this part never matches; write %%20 for a space, and the escapes of its UTF-8 bytes for another character", c)
		case inst.Op == syntax.InstRune1 && inst.Rune[0] == '?':
			return nil, errorAt(max(strings.Index(text, `\?`), 0), "a path ends before '?'; to match a query, write match.query")
		}
	}
	return program, nil
}

func consumes(inst *syntax.Inst) bool {
	return inst.Op == syntax.InstRune || inst.Op == syntax.InstRune1 || inst.Op == syntax.InstRuneAny || inst.Op == syntax.InstRuneAnyNotNL
}

// matchesVisibleASCII reports whether an instruction consumes a character that a path can have without an escape.
func matchesVisibleASCII(inst *syntax.Inst) bool {
	for c := '!'; c <= '~'; c++ {
		if inst.MatchRune(c) {
			return true
		}
	}
	return false
}

// automatonBuilder turns each instruction of a program that consumes a character into a state.
type automatonBuilder struct {
	program *syntax.Prog
	states  map[uint32]int // by instruction
}

func (b *automatonBuilder) build(text string) *core.PathRegexp {
	re := &core.PathRegexp{Source: text, HasEscapes: strings.Contains(text, "%")}
	re.Start = b.reachable(uint32(b.program.Start), true)
	re.Restart = b.reachable(uint32(b.program.Start), false)
	re.Follow = make([]core.StateSet, firstConsumer+len(b.states))
	for pc, state := range b.states {
		re.Follow[state] = b.reachable(b.program.Inst[pc].Out, false)
	}
	b.fillClasses(re)
	re.FinalSlashes = b.finalSlashes(re)
	re.Opening = findOpening(re)
	re.Last = findLast(re)
	re.MatchesAll = MatchesAllAfter(re, "/")
	re.Prefix = b.prefix(re)
	re.Outline = b.outline(re)
	return re
}

// reachable returns the states that the program reaches from an instruction without consuming a byte.
func (b *automatonBuilder) reachable(from uint32, atStart bool) (set core.StateSet) {
	type visit struct {
		pc    uint32
		atEnd bool // a $ precedes the instruction
	}
	seen := map[visit]bool{}
	var walk func(pc uint32, atEnd bool)
	walk = func(pc uint32, atEnd bool) {
		if seen[visit{pc, atEnd}] {
			return
		}
		seen[visit{pc, atEnd}] = true
		switch inst := &b.program.Inst[pc]; inst.Op {
		case syntax.InstFail:
		case syntax.InstMatch:
			if atEnd {
				addState(&set, matchedAtEnd)
			} else {
				addState(&set, matched)
			}
		case syntax.InstAlt, syntax.InstAltMatch:
			walk(inst.Out, atEnd)
			walk(inst.Arg, atEnd)
		case syntax.InstNop, syntax.InstCapture:
			walk(inst.Out, atEnd)
		case syntax.InstEmptyWidth: // a path has only one line
			needsStart := syntax.EmptyOp(inst.Arg)&(syntax.EmptyBeginText|syntax.EmptyBeginLine) != 0
			if atStart || !needsStart {
				walk(inst.Out, atEnd || !needsStart)
			}
		default:
			if !atEnd {
				addState(&set, b.states[pc])
			}
		}
	}
	walk(from, false)
	return set
}

// fillClasses groups the bytes that the same states consume.
func (b *automatonBuilder) fillClasses(re *core.PathRegexp) {
	var exact, folded [256]core.StateSet
	for pc, state := range b.states {
		inst := &b.program.Inst[pc]
		// A class such as [A-Z] or [^a-z] tests for capitals. Folded, it would refuse nearly every path.
		testsCapitals := !strings.ContainsFunc("ABCDEFGHIJKLMNOPQRSTUVWXYZ", func(c rune) bool { return !inst.MatchRune(c) })
		for c := range rune(len(exact)) {
			if inst.MatchRune(c) {
				addState(&exact[c], state)
			}
			matchesCapital := 'a' <= c && c <= 'z' && !testsCapitals && inst.MatchRune(c-'a'+'A')
			if inst.MatchRune(c) || inst.MatchRune(rune(lower(byte(c)))) || matchesCapital {
				addState(&folded[c], state)
			}
		}
	}
	classes := map[[2]core.StateSet]uint8{}
	for c := range exact {
		sets := [2]core.StateSet{exact[c], folded[c]}
		if _, known := classes[sets]; !known {
			classes[sets] = uint8(len(re.Exact))
			re.Exact = append(re.Exact, exact[c])
			re.Folded = append(re.Folded, folded[c])
		}
		re.Classes[c] = classes[sets]
	}
}

// finalSlashes returns the states for a slash after a name, as in ^/admin/. It omits those that may follow
// any text, as in /$ or ^/a/.*/$, because every path would resemble such an expression.
func (b *automatonBuilder) finalSlashes(re *core.PathRegexp) (set core.StateSet) {
	slashes := re.Exact[re.Classes['/']]
	afterAnyText := advance(re, slashes, &slashes)
	for pc, state := range b.states {
		if inst := &b.program.Inst[pc]; hasState(slashes, state) && !inst.MatchRune('a') && !hasState(afterAnyText, state) {
			addState(&set, state)
		}
	}
	return set
}

// prefix returns a pattern of the whole segments with which all matching paths begin, and a star.
func (b *automatonBuilder) prefix(re *core.PathRegexp) (pattern []core.Segment) {
	literals := map[int]byte{}
	for pc, state := range b.states {
		if inst := &b.program.Inst[pc]; inst.Op == syntax.InstRune1 {
			literals[state] = byte(inst.Rune[0])
		}
	}
	var text []byte
	for s := re.Start; isEmpty(re.Restart) && len(text) < maxConsumers; {
		state := onlyState(s)
		c, isLiteral := literals[state]
		if !isLiteral {
			break
		}
		text = append(text, c)
		s = re.Follow[state]
	}
	names := strings.Split(string(text), "/")
	for i := 1; i < len(names)-1; i++ {
		pattern = append(pattern, core.Segment{Literal: names[i], Capture: -1})
	}
	return append(pattern, core.Segment{Rest: true, Capture: -1})
}

// maxOutline limits the segments of an outline, because an expression such as ^(/a)+ has no last one.
const maxOutline = 16

// outline returns the value for re.Outline.
func (b *automatonBuilder) outline(re *core.PathRegexp) (pattern []core.Segment) {
	letters := map[int]byte{} // of the states that consume only one, in any case
	for pc, state := range b.states {
		if runes := b.program.Inst[pc].Rune; len(runes) == 1 {
			letters[state] = lower(byte(runes[0]))
		}
	}
	inSegment := segmentConsumers(re)
	// endsSegment reports whether the states take only a slash, or the end of the path.
	endsSegment := func(s core.StateSet) bool { return !hasMatched(s) && isEmpty(common(s, inSegment)) }
	for states := re.Start; isEmpty(re.Restart) && !accepts(states) && len(pattern) < maxOutline; {
		start := advanceByte(re, states, '/')
		var name []byte
		for states = start; !endsSegment(states) && len(name) < maxConsumers; {
			state := onlyState(states)
			if letters[state] == 0 {
				break
			}
			name = append(name, letters[state])
			states = re.Follow[state]
		}
		segment := core.Segment{Literal: string(name), Capture: -1}
		if !endsSegment(states) {
			states = repeat(re, start, inSegment)
			segment = core.Segment{}
		}
		if hasMatched(states) || isEmpty(states) {
			break
		}
		pattern = append(pattern, segment)
	}
	return append(pattern, core.Segment{Rest: true, Capture: -1})
}

// onlyState returns the member of a set that has exactly one, and otherwise -1.
func onlyState(s core.StateSet) int {
	state := -1
	count := 0
	for i, word := range wordsOf(&s) {
		if *word != 0 {
			state = i*64 + bits.TrailingZeros64(*word)
			count += bits.OnesCount64(*word)
		}
	}
	if count != 1 {
		return -1
	}
	return state
}
