package top

import "roost/internal/format/human"

// limited renders the keys and clients that are over a rate limit. The live screen has room for only
// the first few.
func (s *state) limited() (lines []line) {
	all := s.view.Limited
	rows := when(s.isTall(), 1+when(s.height >= 2*tallFrom, 2))
	if s.height == unlimited {
		rows = len(all)
	}
	for _, l := range all[:min(len(all), rows)] {
		lines = append(lines, join(accent.of(" limited  "), plain.of(l.Text)))
	}
	if more := len(all) - len(lines); more > 0 && len(lines) > 0 {
		last := &lines[len(lines)-1]
		*last = join(*last, joinFitting(s.width-last.width(), dim.of("  and "+human.Thousands(more)+" more")))
	}
	return lines
}
