package route

import (
	"regexp"
	"regexp/syntax"
	"unicode/utf8"

	"roost/internal/core"
)

// expression is a regular expression that can find its group in a short text without allocating,
// which package regexp cannot do.
type expression struct {
	*regexp.Regexp
	program  *syntax.Prog
	anchored bool
}

// maxSteps limits the product of instructions and input bytes in an allocation-free search. It
// allows about 400 bytes for ^([^/]+)/. Larger searches use package regexp.
const maxSteps = 4096

func compileExpression(text string) (core.Matcher, error) {
	re, err := regexp.Compile(text)
	if err != nil {
		return nil, err
	}
	tree, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, err
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return nil, err
	}
	return &expression{re, program, program.StartCond()&syntax.EmptyBeginText != 0}, nil
}

// findGroup returns the first group of the first match, or all of the match if the expression has
// no group.
func findGroup(m core.Matcher, text []byte) []byte {
	if e, ok := m.(*expression); ok && len(e.program.Inst)*(len(text)+1) <= maxSteps {
		return e.findGroup(text)
	}
	loc := m.FindSubmatchIndex(text)
	if len(loc) >= 4 {
		loc = loc[2:]
	}
	if len(loc) < 2 || loc[0] < 0 {
		return nil
	}
	return text[loc[0]:loc[1]]
}

func (e *expression) findGroup(text []byte) []byte {
	s := search{program: e.program.Inst, text: text}
	for at := 0; ; {
		switch found := s.run(uint32(e.program.Start), at, 0, 0); {
		case found && e.NumSubexp() == 0:
			return text[at:s.end]
		case found:
			return s.group
		case e.anchored || at == len(text):
			return nil
		}
		_, size := utf8.DecodeRune(text[at:])
		at += size
	}
}

// search is a backtracking matcher. It never tries an instruction twice at the same position, so it
// runs in linear time.
type search struct {
	program []syntax.Inst
	text    []byte
	tried   [maxSteps / 64]uint64
	group   []byte
	end     int
}

// run reports whether the program, starting at pc, matches the text starting at offset at. from and
// to are the bounds of the group so far.
func (s *search) run(pc uint32, at, from, to int) bool {
	for {
		step := uint(at*len(s.program)) + uint(pc)
		if s.tried[step/64]&(1<<(step%64)) != 0 {
			return false
		}
		s.tried[step/64] |= 1 << (step % 64)
		inst := &s.program[pc]
		switch pc = inst.Out; inst.Op {
		case syntax.InstFail:
			return false
		case syntax.InstMatch:
			s.group = s.text[from:to]
			s.end = at
			return true
		case syntax.InstNop:
		case syntax.InstAlt, syntax.InstAltMatch:
			if s.run(pc, at, from, to) {
				return true
			}
			pc = inst.Arg
		case syntax.InstCapture:
			switch inst.Arg {
			case 2:
				from = at
			case 3:
				to = at
			}
		case syntax.InstEmptyWidth:
			if !inst.MatchEmptyWidth(runeOrEnd(utf8.DecodeLastRune(s.text[:at])), runeOrEnd(utf8.DecodeRune(s.text[at:]))) {
				return false
			}
		default:
			r, size := utf8.DecodeRune(s.text[at:])
			if size == 0 || !inst.MatchRune(r) {
				return false
			}
			at += size
		}
	}
}

func runeOrEnd(r rune, size int) rune {
	if size == 0 {
		return -1
	}
	return r
}
