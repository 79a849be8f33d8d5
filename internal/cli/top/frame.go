package top

import (
	"slices"
	"time"

	"roost/internal/admin/api"
	"roost/internal/format/human"
)

const (
	wideFrom = 140 // minimum columns for a second column
	tallFrom = 18  // minimum rows to add spacing and show more than one list
)

// frame renders the screen: s.height lines of s.width columns.
func (s *state) frame() []line {
	var lines []line
	if s.tooSmall() {
		lines = padOrTruncate(plain.of("roost top needs 32 columns and 8 rows. q quits.").wrap(s.width), s.height)
	} else {
		lines = append(padOrTruncate(append(s.summary(), s.body()...), s.height-1), s.footer())
		if s.dialog != nil {
			s.overlay(lines)
		}
	}
	for i, l := range lines {
		lines[i] = l.left(s.width)
	}
	return lines
}

func (s *state) isTall() bool { return s.height >= tallFrom }

// summary renders the title, the problems and the totals.
func (s *state) summary() []line {
	return slices.Concat([]line{s.title("live")}, s.banner(), s.totals(), when(s.isTall(), []line{nil}))
}

func (s *state) title(mode string) line {
	v := s.view
	right := good.of(mode)
	if s.lost {
		right = bad.of("no answer")
	} else if !s.mayChange() {
		right = accent.of("read-only")
	}
	name := string(v.Pool)
	if s.onOverview() {
		name = "overview"
	} else if v.Service != nil {
		name = "service " + string(v.Service.ID)
	}
	left := bold.of(plain.of(name).name(s.width / 3).String())
	if len(v.Problems) > 0 {
		left = join(left, gap(2), levelStyle(v.Problems[0].Severity).of(human.Count(v.ProblemCount, "problem")))
	}
	left = join(left, when(v.Scope != "", plain.of("  "+v.Scope)))
	spare := func(l line) line { return joinFitting(s.width-left.width()-right.width()-2, l) }
	left = join(left, spare(when(v.Keeps != "", dim.of("  keeps: "+v.Keeps))))
	left = join(left, spare(when(len(v.Remarks) > 0, accent.of("  "+human.Count(len(v.Remarks), "remark")+" (!)"))))
	right = join(spare(dim.of(v.Time.In(s.zone).Format(time.TimeOnly)+"  ")), right)
	left = join(spare(dim.of("roost top  ")), left)
	left = join(left, spare(when(v.Scope != "" && v.Cluster != "", dim.of("  cluster "+v.Cluster))))
	return spread(left, right, s.width)
}

func (s *state) totals() []line {
	switch {
	case s.onOverview():
		return append(s.overviewTotals(), s.limited()...)
	case s.view.Service != nil:
		return s.serviceTotals()
	}
	return append(s.poolTotals(), s.limited()...)
}

func (s *state) bodyRows() int { return s.height - len(s.summary()) - 1 }

func (s *state) body() []line {
	switch {
	case s.onOverview():
		return s.overviewBody()
	case s.view.Service != nil:
		return s.serviceBody()
	}
	return s.poolBody()
}

// columnWidths returns the widths of the two columns of a wide window.
func (s *state) columnWidths() (left, right int) {
	right = s.width * 2 / 5
	return s.width - right - 4, right
}

// beside places two columns side by side. The first is width columns wide.
func beside(width int, left, right []line) []line {
	lines := padOrTruncate(left, max(len(left), len(right)))
	for i, l := range right {
		lines[i] = join(lines[i].left(width), gap(3), l)
	}
	return lines
}

// stack appends parts vertically, as long as more than a part's heading fits.
func stack(rows int, first []line, parts ...[]line) []line {
	for _, p := range parts {
		space := when(len(first) > 0, []line{nil})
		if room := rows - len(first) - len(space); min(room, len(p)) >= 2 {
			first = slices.Concat(first, space, p[:min(len(p), room)])
		}
	}
	return first
}

func (s *state) events(width int) []line {
	events := slices.Clone(s.view.Events)
	for _, m := range s.view.Moves {
		events = append(events, api.EventLine{Time: m.Time, Text: m.Text})
	}
	slices.SortStableFunc(events, func(a, b api.EventLine) int { return b.Time.Compare(a.Time) })
	lines := []line{dim.of(" RECENT EVENTS")}
	for _, e := range events {
		for _, l := range s.eventLines(e, width-1) {
			lines = append(lines, join(gap(1), l))
		}
	}
	return lines
}

func (s *state) balancers() []line {
	lines := []line{dim.of(" BALANCERS")}
	for _, b := range s.view.Balancers {
		lines = append(lines, join(plain.of(" "+string(b.ID)), dim.of("  "+b.Text)))
	}
	return lines
}

func (s *state) footer() line {
	if s.notice != nil || s.dialog != nil {
		return join(gap(1), s.notice)
	}
	var hints []line
	switch {
	case s.onOverview() && s.list.typing:
		return s.filterPrompt()
	case s.onOverview():
		hints = s.overviewHints()
	case s.view.Service != nil:
		hints = []line{hint("esc", "back"), hint("↑↓", "scroll"), hint("!", "problems"), hint("r", "events")}
	default:
		hints = s.poolHints()
	}
	always := join(hint("?", "help"), hint("q", "quit"))
	return join(joinFitting(s.width-always.width(), hints...), always)
}
