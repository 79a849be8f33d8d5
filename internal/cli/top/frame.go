package top

import (
	"math"
	"slices"
	"time"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/format/human"
)

const (
	wideFrom    = 140 // minimum columns to show keys and events beside the nodes
	roomyFrom   = 18  // minimum rows to add spacing and show both lists
	detailsRows = 7   // rows for the selected node's details, excluding its keys
)

// frame renders the screen: s.height lines of s.width columns.
func (s *state) frame() []line {
	var lines []line
	if s.tooSmall() {
		lines = padOrTruncate(plain.of("roost top needs 32 columns and 8 rows. q quits.").wrap(s.width), s.height)
	} else {
		lines = append(padOrTruncate(append(s.summary("live"), s.body()...), s.height-1), s.footer())
		if s.dialog != nil {
			s.overlay(lines)
		}
	}
	for i, l := range lines {
		lines[i] = l.left(s.width)
	}
	return lines
}

// summary renders the title, the headline and the totals. Its height does not depend on the view,
// so the lists below stay in place.
func (s *state) summary(mode string) []line {
	h := s.view.Headline
	if s.lost {
		h = api.Headline{Level: api.LevelError, Text: "The balancer is not responding; retrying. These figures are stale.", Short: "The balancer is not responding."}
	}
	roomy := s.height >= roomyFrom
	rows := 1 + when(roomy, 1)
	sentence := withLevel(h.Level, h.Text)
	if sentence.width() > s.width && h.Short != "" {
		sentence = withLevel(h.Level, h.Short)
	}
	headline := sentence.wrap(s.width)
	if len(headline) > rows {
		headline[rows-1] = join(headline[rows-1], gap(1), headline[rows])
	}
	return slices.Concat([]line{s.title(mode)}, padOrTruncate(headline, rows), s.totals(), when(roomy, []line{nil}))
}

func (s *state) title(mode string) line {
	v := s.view
	right := good.of(mode)
	if s.lost {
		right = bad.of("no answer")
	} else if !s.mayChange() {
		right = accent.of("read-only")
	}
	troubled := 0
	for _, p := range v.Pools {
		troubled += when(p.ID != v.Pool && p.Level != api.LevelInfo, 1)
	}
	left := join(bold.of(plain.of(string(v.Pool)).name(s.width/3).String()), when(v.Scope != "", plain.of("  "+v.Scope)),
		when(troubled > 0, warn.of("  ! "+human.Count(troubled, "other pool"))))
	spare := func(l line) line { return joinFitting(s.width-left.width()-right.width()-2, l) }
	right = join(spare(dim.of(v.Time.In(s.zone).Format(time.TimeOnly)+"  ")), right)
	left = join(spare(dim.of("roost top  ")), left)
	left = join(left, spare(when(v.Scope != "" && v.Cluster != "", dim.of("  cluster "+v.Cluster))))
	return spread(left, right, s.width)
}

func (s *state) totals() []line {
	t, h := s.view.Totals, s.view.History
	figure := func(name, value string) line { return join(dim.of("  "+name+" "), plain.of(value)) }
	lowest, highest := 1.0, 1.0
	for _, share := range h.CameHome {
		if share >= 0 {
			lowest = min(lowest, share)
		}
	}
	for _, r := range h.Rate {
		highest = max(highest, r)
	}
	share, reasons := noFigure, []line{dim.of("  no repeated keys")}
	if c := t.CameHome; c != nil {
		share = when(c.About, "about ") + human.PercentClamped(c.Share, 1)
		was := when(s.width >= wideFrom, "home was ")
		reasons = []line{when(c.Gone > 0, figure(was+"gone", human.PercentClamped(c.Gone, 1))), when(c.Busy > 0, figure(was+"busy", human.PercentClamped(c.Busy, 1))),
			when(c.Moved > 0, figure("moved", human.PercentClamped(c.Moved, 1))), figure("keys", s.keys(t.Keys)), figure("lowest", human.PercentClamped(min(lowest, c.Share), 1))}
	}
	numberWidth := 8 + when(len(share) > 8, 6)
	graphWidth := when(s.width >= 72, min(s.width-numberWidth-52, s.width*3/8))
	row := func(number, unit string, graph line, rest ...line) line {
		l := join(bold.of(number).right(numberWidth), plain.of(unit).left(11), when(graphWidth > 0, gap(2)), graph)
		return join(l, joinFitting(s.width-l.width(), rest...))
	}
	return []line{
		row(share, " came home", sparkline(h.CameHome, graphWidth, min(lowest, 0.8), 1, math.Min, good), reasons...),
		row(human.Rate(t.Rate), " requests/s", sparkline(h.Rate, graphWidth, 0, highest, math.Max, accent),
			join(dim.of("  errors "), errorShare(t.Errors, t.Rate)), when(t.Queued > 0, figure("queued", human.Thousands(t.Queued))),
			when(t.Connections > 0, figure("connections", human.Thousands(t.Connections))),
			figure("p99", latency(t.P99)), figure("p50", latency(t.P50)), figure("in flight", human.Thousands(t.InFlight))),
	}
}

func (s *state) bodyRows() int { return s.height - 5 - when(s.height >= roomyFrom, 3) }

// listRows returns the heights of the two lists. In a short window, only the focused list is shown.
func (s *state) listRows() (nodes, keys int) {
	rows := s.bodyRows()
	switch {
	case s.width >= wideFrom:
		return rows - when(rows >= 3*detailsRows, detailsRows), max(rows/2, min(rows, 6))
	case s.height < roomyFrom:
		return when(!s.inKeys, rows), when(s.inKeys, rows)
	}
	nodes = min(len(s.view.Nodes)+2, rows-1-rows/3)
	return nodes, rows - 1 - nodes
}

func (s *state) body() []line {
	rows := s.bodyRows()
	nodeRows, keyRows := s.listRows()
	switch {
	case nodeRows == 0:
		return s.keyList(s.width-1, keyRows)
	case keyRows == 0:
		return s.nodeList(s.width-1, nodeRows)
	case s.width < wideFrom:
		return stack(rows, s.nodeList(s.width-1, nodeRows), s.keyList(s.width-1, keyRows), s.events(s.width-1), s.balancers())
	}
	rightWidth := s.width * 2 / 5
	leftWidth := s.width - rightWidth - 4
	left := padOrTruncate(stack(rows, s.nodeList(leftWidth, nodeRows), s.selection()), rows)
	for i, l := range stack(rows, s.keyList(rightWidth, keyRows), s.balancers(), s.events(rightWidth)) {
		left[i] = join(left[i].left(leftWidth), gap(3), l)
	}
	return left
}

// stack appends parts vertically, as long as more than a part's heading fits.
func stack(rows int, first []line, parts ...[]line) []line {
	for _, p := range parts {
		if room := rows - len(first) - 1; min(room, len(p)) >= 2 {
			first = append(append(first, nil), p[:min(len(p), room)]...)
		}
	}
	return first
}

func (s *state) selection() []line {
	if !s.node.listed {
		return nil
	}
	lines := []line{join(dim.of(" NODE  "), bold.of(s.node.id))}
	for _, l := range s.nodeDetails(roost.NodeID(s.node.id)) {
		lines = append(lines, join(gap(3), l))
	}
	return lines
}

func (s *state) events(width int) []line {
	events := slices.Clone(s.view.Events)
	for _, m := range s.view.Moves {
		events = append(events, api.Happening{Time: m.Time, Text: m.Text})
	}
	slices.SortStableFunc(events, func(a, b api.Happening) int { return b.Time.Compare(a.Time) })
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
	changes, other := nodeHints(), "keys"
	if s.inKeys {
		changes, other = keyHints(), "nodes"
	}
	hints := append(when(s.mayChange(), changes), hint("enter", "explain"), hint("tab", other), hint("/", "find"),
		when(len(s.view.Pools) > 1, hint("o", "pools")), hint("f", "filter"), hint("s", "sort"), hint("r", "recent moves"), when(!s.readOnly, hint("x", "read-only")))
	always := join(hint("?", "help"), hint("q", "quit"))
	return join(joinFitting(s.width-always.width(), hints...), always)
}
