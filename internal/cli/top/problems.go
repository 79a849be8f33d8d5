package top

import (
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

// banner renders the headline, which states the first problem, and as many of the other problems as
// fit in a fifth of the window. It adds what to do if there is room for that too.
func (s *state) banner() []line {
	h := s.view.Headline
	all := s.view.Problems
	if s.lost {
		h = api.Headline{Level: api.LevelError, Text: "The balancer is not responding; retrying. These figures are stale.", Short: "The balancer is not responding."}
		all = nil
	}
	if !s.isTall() {
		return s.headline(h, 1)
	}
	lines := s.headline(h, 2)
	if len(all) == 0 {
		return padOrTruncate(lines, 2)
	}
	rows := s.height / 5
	if len(all) < rows && len(all) == s.view.ProblemCount {
		full := slices.Concat(lines, advice(all[0], s.width))
		for _, p := range all[1:] {
			full = slices.Concat(full, sentence(p.Severity, p.Text, s.width), advice(p, s.width))
		}
		if len(full) <= rows {
			return append(full, nil)
		}
	}
	shown := min(len(all), 1+rows-len(lines))
	withFix := func(l line, p core.Problem) line {
		return join(l, joinFitting(s.width-l.width(), dim.of("  → "+p.Fix)))
	}
	lines[len(lines)-1] = withFix(lines[len(lines)-1], all[0])
	for _, p := range all[1:shown] {
		lines = append(lines, withFix(withLevel(p.Severity, p.Text), p))
	}
	more := when(s.view.ProblemCount > shown, warn.of(human.Plural(s.view.ProblemCount-shown, "more problem", "more problems")+". "))
	return append(lines, join(gap(len(marker(h.Level))+1), more, dim.of("Press "), bold.of("!"), dim.of(" for details and what to do.")), nil)
}

// headline renders h in at most rows lines. It falls back to the short form, and then truncates.
func (s *state) headline(h api.Headline, rows int) []line {
	lines := sentence(h.Level, h.Text, s.width)
	if h.Short != "" && (len(lines) > rows || (len(lines) > 1 && h.Level == api.LevelInfo)) {
		lines = sentence(h.Level, h.Short, s.width)
	}
	if len(lines) > rows {
		lines = append(lines[:rows-1], join(lines[rows-1], gap(1), levelStyle(h.Level).of(strings.TrimSpace(lines[rows].String()))).left(s.width))
	}
	return lines
}

// sentence wraps text after the marker of its level.
func sentence(level, text string, width int) []line {
	return hanging(withLevel(level, ""), levelStyle(level).of(text), width)
}

// advice renders what to do about p, aligned with its sentence.
func advice(p core.Problem, width int) []line {
	return when(p.Fix != "", hanging(join(gap(len(marker(p.Severity))+1), accent.of("→ ")), plain.of(p.Fix), width))
}

// describe renders problems in full: each with its details, what to do, its code and its age.
func (s *state) describe(all []core.Problem, width int) (lines []line) {
	for i, p := range all {
		margin := gap(len(marker(p.Severity)) + 1)
		lines = slices.Concat(lines, when(i > 0, []line{nil}), sentence(p.Severity, p.Text, width))
		for _, detail := range p.Details {
			lines = append(lines, hanging(margin, plain.of(detail), width)...)
		}
		lines = slices.Concat(lines, advice(p, width), hanging(margin, dim.of(p.Code+when(s.duration(p.Since) != "", ",")+s.duration(p.Since)), width))
	}
	return lines
}

func (s *state) allProblems(width int) []line {
	lines := s.describe(s.view.Problems, width)
	if n := s.view.ProblemCount - len(s.view.Problems); n > 0 {
		lines = append(lines, nil, plain.of("And "+human.Thousands(n)+" more. 'roost status -o json' lists them all."))
	}
	return lines
}

func problemsPage() *page {
	return &page{title: "Problems", content: func(s *state) []line {
		width, _ := s.dialogSize()
		lines := s.allProblems(width)
		if len(lines) == 0 {
			lines = []line{plain.of("There are no problems.")}
		}
		for _, text := range s.view.Remarks {
			lines = slices.Concat(lines, []line{nil}, hanging(dim.of("Remark: "), plain.of(text), width))
		}
		return lines
	}}
}
