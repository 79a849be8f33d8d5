package top

import (
	"slices"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

const (
	detailsRows  = 7  // rows for the selected node's details, excluding its keys
	minListRows  = 22 // rows that the lists keep before charts get any
	minChartRows = 8
	maxChartRows = 18
)

func (s *state) poolTotals() []line {
	origin := when(s.view.Origin != "" && s.isTall(), []line{plain.of(" " + s.view.Origin)})
	keys := when(s.view.RouteKeys != "" && s.isTall(), []line{dim.of(" " + s.view.RouteKeys)})
	if s.view.Groups != nil {
		return slices.Concat(origin, s.groupTotals(), keys)
	}
	return slices.Concat(origin, s.requestTotals(), keys)
}

// requestTotals renders the share that came home and the request rate, each with a sparkline.
func (s *state) requestTotals() []line {
	t := s.view.Totals
	home := s.cameHomeSeries()
	rate := s.rateSeries()
	share := noFigure
	reasons := []line{dim.of("  no repeated keys")}
	if c := t.CameHome; c != nil {
		lowest := c.Share
		for _, v := range home.values {
			if v >= 0 {
				lowest = min(lowest, v)
			}
		}
		share = when(c.About, "about ") + human.PercentClamped(c.Share, 1)
		was := when(s.width >= wideFrom, "home was ")
		reasons = []line{when(c.Gone > 0, figure(was+"gone", human.PercentClamped(c.Gone, 1))), when(c.Busy > 0, figure(was+"busy", human.PercentClamped(c.Busy, 1))),
			when(c.Moved > 0, figure("moved", human.PercentClamped(c.Moved, 1))), figure("keys", s.keys(t.Keys)), figure("lowest", human.PercentClamped(lowest, 1))}
	}
	reasons = append([]line{when(t.NewKeys >= 0.01, figure("new keys", human.PercentClamped(t.NewKeys, 0))),
		when(t.NoKey >= 0.01, figure("no key", human.PercentClamped(t.NoKey, 0)))}, reasons...)
	numberWidth := 8 + when(len(share) > 8, 6)
	scaleWidth := max(home.scale().width(), rate.scale().width())
	graphWidth := when(s.width >= 72, min(s.width-numberWidth-scaleWidth-44, s.width*3/10))
	row := func(number, unit string, graph series, rest ...line) line {
		l := join(bold.of(number).right(numberWidth), plain.of(unit).left(11))
		if graphWidth > 0 {
			l = join(l, gap(2), graph.sparkline(graphWidth), gap(1), graph.scale().left(scaleWidth))
		}
		return join(l, joinFitting(s.width-l.width(), rest...))
	}
	first := row(share, " came home", home, reasons...)
	if s.view.Tenants != nil {
		first = s.tenantTotals()
	}
	return []line{
		first,
		row(human.Rate(t.Rate), " requests/s", rate,
			join(dim.of("  errors "), errorShare(t.Errors, t.Rate)), when(t.Queued > 0, figure("queued", human.Thousands(t.Queued))),
			when(t.Connections > 0, figure("connections", human.Thousands(t.Connections))),
			figure("p99", latency(t.P99)), figure("p50", latency(t.P50)), figure("in flight", human.Thousands(t.InFlight))),
	}
}

// chartRows returns the height of the charts, which take the rows that the lists do not need.
func (s *state) chartRows() int {
	spare := s.bodyRows() - max(len(s.view.Nodes)+2+detailsRows, minListRows)
	return when(s.width >= wideFrom && spare >= minChartRows, min(spare, maxChartRows))
}

// listRows returns the heights of the two lists. In a short window, only the focused list is shown.
func (s *state) listRows() (nodes, keys int) {
	rows := s.bodyRows() - s.chartRows()
	switch {
	case s.width >= wideFrom && s.view.Groups != nil && s.chartRows() > 0: // the events are beside the chart
		return rows - detailsRows, rows
	case s.width >= wideFrom:
		return rows - when(rows >= 3*detailsRows, detailsRows), max(rows/2, min(rows, 6))
	case rows < 9 || !s.isTall():
		return when(!s.inKeys, rows), when(s.inKeys, rows)
	}
	nodes = min(len(s.view.Nodes)+2, rows-1-rows/3)
	return nodes, rows - 1 - nodes
}

func (s *state) poolBody() []line {
	chartRows := s.chartRows()
	rows := s.bodyRows() - chartRows
	nodeRows, keyRows := s.listRows()
	switch {
	case nodeRows == 0:
		return s.keyList(s.width-1, keyRows)
	case keyRows == 0:
		return s.nodeList(s.width-1, nodeRows)
	case s.width < wideFrom:
		return stack(rows, s.nodeList(s.width-1, nodeRows), s.keyList(s.width-1, keyRows), s.events(s.width-1), s.balancers())
	}
	left, right := s.columnWidths()
	events := s.events(right)
	bottom := []line(nil)
	if height := chartRows - 2; height > 0 && (s.view.Groups != nil || s.view.Tenants != nil) {
		events, bottom = nil, beside(left, s.rateSeries().chart(left, height), stack(height, nil, events))
	} else if height > 0 {
		bottom = beside(left, s.cameHomeSeries().chart(left, height), s.rateSeries().chart(right, height))
	}
	lists := beside(left, stack(rows, s.nodeList(left, nodeRows), s.selection()), stack(rows, s.keyList(right, keyRows), s.balancers(), events))
	return append(padOrTruncate(lists, rows+1), bottom...)
}

func (s *state) selection() []line {
	if !s.node.listed {
		return nil
	}
	lines := []line{join(dim.of(" NODE  "), bold.of(s.node.id))}
	for _, l := range s.nodeDetails(core.NodeID(s.node.id)) {
		lines = append(lines, join(gap(3), l))
	}
	return lines
}

func (s *state) poolHints() []line {
	changes := s.nodeHints()
	other := "keys"
	if s.inKeys {
		changes = s.keyHints()
		other = "nodes"
	} else if s.view.Groups != nil {
		other = "groups"
	}
	back := hint("esc", "back")
	if s.inKeys || s.onlyProblems { // Escape undoes those first
		back = hint("o", "overview")
	}
	several := s.view.Start == api.ScreenOverview || len(s.view.Pools) > 1
	return slices.Concat([]line{when(several, back)}, when(s.mayChange(), changes), []line{hint("tab", other), hint("/", "find"), hint("enter", "explain"),
		hint("!", "problems"), when(!several, hint("o", "overview")), hint("f", "filter"), hint("s", "sort"), hint("r", "recent moves"), when(!s.readOnly, hint("x", "read-only"))})
}
