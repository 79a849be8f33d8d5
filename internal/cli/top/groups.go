package top

import (
	"fmt"

	"roost/internal/admin/api"
	"roost/internal/format/human"
)

// groupTotals renders the connections and groups of a pool, and the progress of its rebalance and
// drains.
func (s *state) groupTotals() []line {
	g := s.view.Groups
	t := s.view.Totals
	row := func(n int, one, many string, rest ...line) line {
		unit := many
		if n == 1 {
			unit = one
		}
		l := join(bold.of(human.Thousands(n)).right(9), plain.of(" "+unit).left(12))
		return join(l, joinFitting(s.width-l.width(), rest...))
	}
	split := []line{dim.of("  none split")}
	if g.Split > 0 || g.Strays > 0 {
		split = []line{warn.of("  " + human.Thousands(g.Split) + " split"), warn.of(", " + human.Count(g.Strays, "connection") + " still to move")}
	}
	lines := []line{
		row(g.Connections, "connection", "connections", plain.of("  "+g.Balance), figure("new/s", human.Rate(t.Rate)),
			when(t.Errors > 0, join(dim.of("  errors "), errorShare(t.Errors, t.Rate))), when(t.Queued > 0, figure("queued", human.Thousands(t.Queued)))),
		row(g.Count, "group", "groups", split...),
	}
	shown := g.Progress[:min(len(g.Progress), s.height/10)]
	textWidth := 0
	for _, p := range shown {
		textWidth = max(textWidth, plain.of(p.Text).width())
	}
	for i, p := range shown {
		l := join(bold.of(human.PercentClamped(p.Done, 0)).right(9), gap(1), plain.of(p.Text).left(min(textWidth, s.width-10)))
		more := when(i == len(shown)-1 && len(g.Progress) > len(shown), dim.of(fmt.Sprintf("  and %d more", len(g.Progress)-len(shown))))
		if width := min(s.width-l.width()-more.width()-3, 50); width >= 5 {
			done := int(p.Done * float64(width))
			l = join(l, gap(2), accent.repeat(signHome, done), dim.repeat(signLeft, width-done))
		}
		lines = append(lines, join(l, more))
	}
	return lines
}

// shareBar draws a node's connections against its share.
func shareBar(f api.Figures, most, width int) line {
	open := cells(f.Open, most, width)
	share := cells(f.Share, most, width)
	return join(accent.repeat(signHome, min(open, share)), warn.repeat(signMoved, open-share), dim.repeat(signLeft, share-open))
}

func shareUsed(f api.Figures) string {
	if f.Share == 0 {
		return noFigure
	}
	return fmt.Sprintf("%.0f %%", 100*float64(f.Open)/float64(f.Share))
}

// shareColumns shows each node's connections against its share in width columns.
func (s *state) shareColumns(width int) nodeColumns {
	most := 0
	for _, n := range s.view.Nodes {
		most = max(most, n.Open, n.Share)
	}
	openWidth := max(len(human.Thousands(most)), 6) + 1
	figures := func(share, used, groups, rate, errors, p99 line) line {
		wide := width >= 80
		return joinFitting(width-openWidth, share.right(openWidth), used.right(7), groups.right(8),
			when(wide || s.order == byRate, rate.right(8)), when(wide || s.order == byErrors, errors.right(9)), when(s.order == byLatency, p99.right(8)))
	}
	barWidth := width - openWidth - figures(nil, nil, nil, nil, nil, nil).width()
	open := s.heading("CONNECTIONS", byWarm).left(barWidth + openWidth)
	hasBar := barWidth >= 5
	if !hasBar {
		open = s.heading("CONNS", byWarm).right(barWidth + openWidth)
	}
	return nodeColumns{
		head:   join(open, figures(dim.of("SHARE"), dim.of("USED"), dim.of("GROUPS"), s.heading("NEW/S", byRate), s.heading("ERRORS", byErrors), s.heading("P99", byLatency))),
		legend: when(hasBar, join(accent.of(signHome), dim.of(" within its share  "), warn.of(signMoved), dim.of(" above  "+signLeft+" unused"))),
		row: func(n api.ViewNode) line {
			return join(when(hasBar, shareBar(n.Figures, most, barWidth)).left(barWidth), plain.of(human.Thousands(n.Open)).right(openWidth),
				figures(plain.of(human.Thousands(n.Share)), plain.of(shareUsed(n.Figures)), plain.of(human.Thousands(n.Groups)),
					plain.of(human.Rate(n.Rate)), errorShare(n.Errors, n.Rate), plain.of(latency(n.P99))))
		},
	}
}

// groupList renders the largest groups in at most rows lines.
func (s *state) groupList(width, rows int) []line {
	const countWidth, splitWidth = 8, 7
	groups := s.view.Groups.Largest
	most := 0
	nameWidth := len("LARGEST GROUPS ↑↓")
	for _, g := range groups {
		most = max(most, g.Connections)
		nameWidth = max(nameWidth, plain.of(g.Name).width())
	}
	nodeWidth := s.nameWidth(width / 4)
	room := width - nodeWidth - countWidth - splitWidth - 3
	nameWidth = min(nameWidth, max(room*2/3, min(room, len("LARGEST GROUPS ↑↓"))))
	barWidth := room - nameWidth
	count := dim.of("CONNECTIONS").left(barWidth + countWidth)
	if barWidth < 5 {
		count = dim.of("CONNS").right(barWidth + countWidth)
	}
	from, to := window(when(s.inKeys, s.key.row), len(groups), rows-1)
	lines := []line{join(dim.of(" LARGEST GROUPS"+arrows(from, to, len(groups))).left(nameWidth+3), dim.of("NODE").left(nodeWidth+splitWidth), count)}
	for i, g := range groups[from:to] {
		lines = append(lines, join(entry(g.Name, nameWidth, s.inKeys && s.key.listed && s.key.row == from+i), gap(2),
			plain.of(string(g.Node)).name(nodeWidth), when(g.Split, warn.of(" split")).left(splitWidth),
			when(barWidth >= 5, accent.repeat(signHome, cells(g.Connections, most, barWidth))).left(barWidth), plain.of(human.Thousands(g.Connections)).right(countWidth)))
	}
	if len(groups) == 0 {
		lines = append(lines, dim.of(" No group is connected."))
	}
	return lines
}

// nodeGroups renders the details of a node in a pool with groups.
func (s *state) nodeGroups(n *api.ViewNode) []line {
	lines := []line{
		plain.of(fmt.Sprintf("%s, %s; its share is %s", human.Count(n.Open, "connection"), human.Count(n.Groups, "group"), human.Count(n.Share, "connection"))),
		ownTraffic(n),
	}
	head := []line{nil, dim.of("Largest groups here")}
	for _, g := range s.view.Groups.Largest {
		if g.Node == n.ID {
			lines = append(append(lines, head...), join(plain.of(human.Thousands(g.Connections)).right(10), gap(2), plain.of(short(g.Name)), when(g.Split, warn.of(" split"))))
			head = nil
		}
	}
	return lines
}

func ownTraffic(n *api.ViewNode) line {
	return plain.of(fmt.Sprintf("through this balancer: %s, %s new/s, errors %s", human.Count(int(n.Connections), "connection"), human.Rate(n.Rate), errorShare(n.Errors, n.Rate)))
}
