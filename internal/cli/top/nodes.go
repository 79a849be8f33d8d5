package top

import (
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/format/human"
)

const (
	signHome  = "█"
	signMoved = "▒"
	signLeft  = "·"
)

// entry renders a name in a list, preceded by a column for the cursor.
func entry(name string, width int, current bool) line {
	if current {
		return join(selected.of(">"), selected.of(name).name(width))
	}
	return join(gap(1), plain.of(name).name(width))
}

func (s *state) nameWidth(limit int) int {
	width := len("NODE ")
	for _, n := range s.view.Nodes {
		width = max(width, plain.of(n.Name()).width())
	}
	return min(width, limit)
}

func (s *state) keys(n int) string {
	return when(s.view.Totals.About && n > 0, "~") + human.Thousands(n)
}

// cells returns the length of a bar for n, scaled so that most fills width. A positive n gets at
// least one cell.
func cells(n, most, width int) int {
	if n <= 0 {
		return 0
	}
	return max(n*width/max(most, n), 1)
}

func bar(f api.Figures, most, width int) line {
	moved := cells(f.MovedHere, most, width)
	left := cells(f.Left, most, width)
	home := max(cells(f.Warm, most, width)-moved, when(f.Warm > f.MovedHere, 1))
	l, _ := join(accent.repeat(signHome, min(home, width-moved-left)), warn.repeat(signMoved, moved), bad.repeat(signLeft, left)).split(width)
	return l
}

func errorShare(share, rate float64) line {
	if rate == 0 && share == 0 {
		return plain.of(noFigure)
	}
	return when(share >= 0.01, bad).of(human.PercentClamped(share, 2))
}

// nodeColumns describes the columns of the node list that follow the state.
type nodeColumns struct {
	head, legend line
	row          func(api.ViewNode) line
}

func (s *state) heading(text string, o order) line { return dim.of(text + when(s.order == o, "↓")) }

// warmColumns shows each node's warm keys and requests in width columns.
func (s *state) warmColumns(width int) nodeColumns {
	most := 0
	connections := false
	for _, n := range s.view.Nodes {
		most = max(most, n.Warm+n.Left)
		connections = connections || n.Connections > 0
	}
	warmWidth := max(len(s.keys(most)), 5) + 1
	figures := func(rate, conns, errors, p99 line) line {
		columns := []line{rate.right(8), when(connections, conns.right(8)), errors.right(9), p99.right(8)}
		if i := slices.Index([]order{byErrors, byLatency}, s.order); i >= 0 && join(columns...).width() > width-warmWidth {
			columns[0], columns[2+i] = columns[2+i], columns[0]
		}
		return joinFitting(width-warmWidth, columns...)
	}
	barWidth := width - warmWidth - figures(nil, nil, nil, nil).width()
	warm := s.heading("WARM KEYS", byWarm).left(barWidth + warmWidth)
	hasBar := barWidth >= 5
	if !hasBar {
		warm = s.heading("KEYS", byWarm).right(barWidth + warmWidth)
	}
	return nodeColumns{
		head:   join(warm, figures(s.heading("REQ/S", byRate), dim.of("CONNS"), s.heading("ERRORS", byErrors), s.heading("P99", byLatency))),
		legend: when(hasBar, join(accent.of(signHome), dim.of(" at home  "), warn.of(signMoved), dim.of(" moved here  "), bad.of(signLeft), dim.of(" left"))),
		row: func(n api.ViewNode) line {
			return join(when(hasBar, bar(n.Figures, most, barWidth)).left(barWidth), plain.of(s.keys(n.Warm)).right(warmWidth),
				figures(plain.of(human.Rate(n.Rate)), plain.of(human.Thousands(n.Connections)), errorShare(n.Errors, n.Rate), plain.of(latency(n.P99))))
		},
	}
}

// agentWidth returns the width of the column of agents, with its margin, or 0 if no node has an agent.
func (s *state) agentWidth(limit int) (width int) {
	for _, n := range s.view.Nodes {
		if n.Agent != "" {
			width = max(width, plain.of(n.Agent).width(), len("AGENT"))
		}
	}
	return when(width > 0 && limit >= len("AGENT"), min(width, limit)+2)
}

// nodeList renders a header, the nodes and a summary of hidden nodes, in at most rows lines.
func (s *state) nodeList(width, rows int) []line {
	nameWidth := s.nameWidth(width * 3 / 10)
	agentWidth := s.agentWidth((width - 20) / 5)
	describe := s.warmColumns
	if s.view.Groups != nil {
		describe = s.shareColumns
	} else if s.view.Tenants != nil {
		describe = s.tenantColumns
	}
	columns := describe(width - nameWidth - agentWidth - 13)
	lines := []line{join(gap(1), s.heading("NODE", byName).left(nameWidth+2), dim.of("AGENT").left(agentWidth), s.heading("STATE", byState).left(10), columns.head)}

	strip := len(s.view.Nodes) > 2*rows && rows >= 8
	from, to := window(s.node.row, len(s.nodes), rows-2-when(strip, 1))
	for i, n := range s.nodes[from:to] {
		lines = append(lines, join(entry(n.Name(), nameWidth, !s.inKeys && s.node.listed && s.node.row == from+i), gap(2),
			plain.of(n.Agent).name(agentWidth-2).left(agentWidth), stateStyle(n.State).of(n.State).left(10), columns.row(n)))
	}
	foot := s.notShown(from, to)
	if columns.legend != nil && to > 0 && foot.width()+columns.legend.width()+2 <= width {
		foot = spread(foot, columns.legend, width)
	}
	lines = append(lines, foot)
	if strip {
		lines = append(lines, s.nodeStrip(width))
	}
	return lines
}

func (s *state) notShown(from, to int) line {
	hidden := slices.Concat(s.nodes[:from], s.nodes[to:])
	counts := map[string]int{}
	for _, n := range hidden {
		counts[n.State]++
	}
	var parts []string
	for _, state := range states() {
		if n := counts[state]; n > 1 && n == len(hidden) {
			parts = append(parts, "all "+state)
		} else if n > 0 {
			parts = append(parts, human.Thousands(n)+" "+state)
		}
	}
	st := dim
	if counts[api.StateHealthy] < len(hidden) {
		st = warn
	}
	l := when(len(hidden) > 0, st.of(" "+when(from > 0, "↑")+when(to < len(s.nodes), "↓")+" "+human.Thousands(len(hidden))+" more: "+strings.Join(parts, ", ")))
	switch {
	case len(s.view.Nodes) == 0:
		return dim.of(" No nodes.")
	case s.onlyProblems:
		return join(l, accent.of(when(l != nil, ";")+" f shows "+human.Count(len(s.view.Nodes)-len(s.nodes), "healthy node")))
	}
	return l
}

// nodeStrip renders all nodes in one row, sorted by name. A column's height shows the warm keys or
// the connections of its nodes; a column is "!" if any of its nodes is not healthy.
func (s *state) nodeStrip(width int) line {
	nodes := s.view.Nodes
	l := dim.of(" all " + human.Thousands(len(nodes)) + " ")
	n := min(len(nodes), width-l.width())
	group := func(i int) []api.ViewNode { return nodes[i*len(nodes)/n : (i+1)*len(nodes)/n] }
	heights := make([]float64, n)
	for i := range n {
		for _, node := range group(i) {
			size := node.Warm
			if s.view.Groups != nil {
				size = node.Open
			}
			heights[i] += float64(size) / float64(len(group(i)))
		}
	}
	most := max(slices.Max(heights), 1)
	for i := range n {
		if worst := slices.MinFunc(group(i), byState.compare).State; worst != api.StateHealthy {
			l = append(l, stateStyle(worst).of("!")...)
		} else {
			l = append(l, accent.of(block(heights[i]/most))...)
		}
	}
	return l
}
