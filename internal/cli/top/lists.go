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
		width = max(width, plain.of(string(n.ID)).width())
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
	moved, left := cells(f.MovedHere, most, width), cells(f.Left, most, width)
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

// nodeList renders a header, the nodes and a summary of hidden nodes, in at most rows lines.
func (s *state) nodeList(width, rows int) []line {
	most, connections := 0, false
	for _, n := range s.view.Nodes {
		most, connections = max(most, n.Warm+n.Left), connections || n.Connections > 0
	}
	nameWidth, warmWidth := s.nameWidth(width*3/10), max(len(s.keys(most)), 5)+1
	figures := func(rate, conns, errors, p99 line) line {
		columns := []line{rate.right(8), when(connections, conns.right(8)), errors.right(9), p99.right(8)}
		room := width - nameWidth - warmWidth - 13
		if i := slices.Index([]order{byErrors, byLatency}, s.order); i >= 0 && join(columns...).width() > room {
			columns[0], columns[2+i] = columns[2+i], columns[0]
		}
		return joinFitting(room, columns...)
	}
	barWidth := width - nameWidth - warmWidth - 13 - figures(nil, nil, nil, nil).width()
	head := func(text string, o order) line { return dim.of(text + when(s.order == o, "↓")) }
	warm, hasBar := head("WARM KEYS", byWarm).left(barWidth+warmWidth), barWidth >= 5
	if !hasBar {
		warm = head("KEYS", byWarm).right(barWidth + warmWidth)
	}
	lines := []line{join(gap(1), head("NODE", byName).left(nameWidth+2), head("STATE", byState).left(10), warm,
		figures(head("REQ/S", byRate), dim.of("CONNS"), head("ERRORS", byErrors), head("P99", byLatency)))}

	overview := len(s.view.Nodes) > 2*rows && rows >= 8
	from, to := window(s.node.row, len(s.nodes), rows-2-when(overview, 1))
	for i, n := range s.nodes[from:to] {
		lines = append(lines, join(entry(string(n.ID), nameWidth, !s.inKeys && s.node.listed && s.node.row == from+i), gap(2),
			stateStyle(n.State).of(n.State).left(10), when(hasBar, bar(n.Figures, most, barWidth)).left(barWidth), plain.of(s.keys(n.Warm)).right(warmWidth),
			figures(plain.of(human.Rate(n.Rate)), plain.of(human.Thousands(n.Connections)), errorShare(n.Errors, n.Rate), plain.of(latency(n.P99)))))
	}
	foot := s.notShown(from, to)
	legend := join(accent.of(signHome), dim.of(" at home  "), warn.of(signMoved), dim.of(" moved here  "), bad.of(signLeft), dim.of(" left"))
	if hasBar && to > 0 && foot.width()+legend.width()+2 <= width {
		foot = spread(foot, legend, width)
	}
	if lines = append(lines, foot); overview {
		lines = append(lines, s.overview(width))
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

// overview renders all nodes in one row, sorted by name. A column's height shows the warm keys of
// its nodes; a column is "!" if any of its nodes is not healthy.
func (s *state) overview(width int) line {
	nodes := s.view.Nodes
	l := dim.of(" all " + human.Thousands(len(nodes)) + " ")
	n := min(len(nodes), width-l.width())
	group := func(i int) []api.ViewNode { return nodes[i*len(nodes)/n : (i+1)*len(nodes)/n] }
	heights := make([]float64, n)
	for i := range n {
		for _, node := range group(i) {
			heights[i] += float64(node.Warm) / float64(len(group(i)))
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

// homes renders the first n homes of a key.
func homes(k api.BusyKey, n int) line {
	switch {
	case len(k.Homes) == 0:
		return bad.of("no node")
	case k.Pinned:
		return join(plain.of(names(k.Homes[:min(n, len(k.Homes))], ", ")), accent.of(" pinned"))
	case k.Spread.Hot && n == 1:
		return accent.of(human.Thousands(k.Spread.Homes) + " homes")
	case k.Spread.Hot:
		return join(plain.of(string(k.Homes[0])), accent.of(" hot, "+human.Thousands(k.Spread.Homes)+" homes"))
	}
	next := k.Homes[1:min(n, len(k.Homes))]
	return join(plain.of(string(k.Homes[0])), when(len(next) > 0, dim.of(" then "+names(next, ", "))))
}

func keyRate(k api.BusyKey) string { return when(k.About, "~") + human.Rate(k.Rate) }

// keyList renders the busiest keys in at most rows lines. rows must be at least 2.
func (s *state) keyList(width, rows int) []line {
	workWidth := when(width >= 56, 8)
	room := width - 12 - workWidth
	homeWidth := min(2*s.nameWidth(width)+9, room/2)
	from, to := window(when(s.inKeys, s.key.row), len(s.view.Keys), rows-1)
	lines := []line{join(dim.of(" BUSIEST KEYS"+when(from > 0, " ↑")+when(to < len(s.view.Keys), " ↓")).left(room-homeWidth+3),
		dim.of("HOME").left(homeWidth), dim.of("REQ/S").right(9), dim.of("WORK").right(workWidth))}
	for i, k := range s.view.Keys[from:to] {
		at := homes(k, 2)
		if at.width() > homeWidth {
			at = homes(k, 1)
		}
		lines = append(lines, join(entry(k.Key, room-homeWidth, s.inKeys && s.key.listed && s.key.row == from+i), gap(2),
			at.name(homeWidth), plain.of(keyRate(k)).right(9), plain.of(human.PercentClamped(k.Busy, 1)).right(workWidth)))
	}
	if len(s.view.Keys) == 0 {
		lines = append(lines, dim.of(" No busy keys."))
	}
	return lines
}
