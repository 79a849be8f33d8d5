package top

import (
	"slices"

	"roost/internal/format/human"
)

const minOutputRows = 3 // including the heading

func (s *state) serviceTotals() []line {
	v := s.view.Service
	st := levelStyle(v.Level)
	if st == plain {
		st = bold
	}
	return []line{join(gap(1), st.of(v.State), plain.of(s.duration(v.Since)+", "+human.Count(v.Instances, "instance")+", "+human.Count(v.Connections, "connection")))}
}

func (s *state) facts(width int) (lines []line) {
	nameWidth := 0
	for _, f := range s.view.Service.Facts {
		nameWidth = max(nameWidth, plain.of(f.Name).width())
	}
	for _, f := range s.view.Service.Facts {
		lines = append(lines, hanging(dim.of(" "+f.Name).left(min(nameWidth+3, width/2)), plain.of(f.Text), width)...)
	}
	return lines
}

// outputSize returns the space for the output. In a narrow window, the facts above it take at most
// half of the rows.
func (s *state) outputSize() (width, rows int) {
	rows = s.bodyRows()
	if s.width >= wideFrom {
		width, _ = s.columnWidths()
		return width, rows
	}
	return s.width - 1, max(rows-len(s.facts(s.width-1))-1, rows/2, min(rows, minOutputRows))
}

func (s *state) serviceBody() []line {
	rows := s.bodyRows()
	width, outputRows := s.outputSize()
	output := s.output(width, outputRows)
	if s.width >= wideFrom {
		_, right := s.columnWidths()
		return beside(width, output, stack(rows, s.facts(right), s.events(right)))
	}
	facts := s.facts(width)
	facts = facts[:min(len(facts), rows-outputRows)]
	if len(facts)+outputRows < rows {
		facts = append(facts, nil)
	}
	return stack(rows, slices.Concat(facts, output), s.events(width))
}

func (s *state) outputLines(width int) (lines []line) {
	for _, text := range s.view.Service.Output {
		lines = append(lines, hanging(dim.of(" │ "), plain.of(text), width)...)
	}
	return lines
}

// output renders a heading and the end of the service's output, in at most rows lines.
func (s *state) output(width, rows int) []line {
	lines := s.outputLines(width)
	if len(lines) == 0 {
		return append([]line{dim.of(" RECENT OUTPUT")}, hanging(gap(1), dim.of(s.view.Service.NoOutput), width)...)
	}
	from := max(len(lines)-(rows-1)-s.outputBack, 0)
	to := min(from+rows-1, len(lines))
	head := join(dim.of(" RECENT OUTPUT"+arrows(from, to, len(lines))), when(to < len(lines), accent.of("  G goes to the end")))
	return append([]line{head}, lines[from:to]...)
}

func (s *state) scrollOutput(key rune) {
	width, rows := s.outputSize()
	s.outputBack = max(min(s.outputBack-distance(key, max(rows-2, 1)), len(s.outputLines(width))-(rows-1)), 0)
}
