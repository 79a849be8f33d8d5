package top

import (
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

// overviewTotals renders the traffic of all listeners, and the number of items of each kind.
func (s *state) overviewTotals() []line {
	t := s.view.Totals
	counts := map[string]int{}
	for _, item := range s.view.Items {
		counts[item.Kind]++
	}
	var parts []string
	for _, kind := range kinds() {
		if counts[kind] > 0 {
			parts = append(parts, human.Count(counts[kind], kind))
		}
	}
	traffic := joinFitting(s.width, join(bold.of(" "+human.Rate(t.Rate)), plain.of(" requests/s")), join(dim.of("  errors "), errorShare(t.Errors, t.Rate)),
		figure("connections", human.Thousands(t.Connections)), when(t.Queued > 0, figure("queued", human.Thousands(t.Queued))), figure("in flight", human.Thousands(t.InFlight)))
	return append(when(counts[api.KindListener] > 0, []line{traffic}), when(s.isTall(), []line{dim.of(" " + strings.Join(parts, ", "))})...)
}

func (s *state) overviewBody() []line {
	rows := s.bodyRows()
	if s.width < wideFrom {
		return stack(rows, s.itemWindow(s.width-1, rows), s.events(s.width-1))
	}
	left, right := s.columnWidths()
	var details []line
	if item := s.list.selected(); item != nil {
		details = slices.Concat([]line{join(dim.of(" "+strings.ToUpper(item.Kind)+"  "), bold.of(item.Name))}, indent(3, s.itemDetails(*item, right-3)))
	}
	if len(s.view.Items)+2*len(kinds())+detailsRows <= rows { // a short list can have the full width
		table := append(s.itemWindow(s.width-1, rows), nil)
		rest := rows - len(table)
		return append(table, beside(right, stack(rest, nil, details), stack(rest, nil, s.events(left)))...)
	}
	return beside(left, s.itemWindow(left, rows), stack(rows, nil, details[:min(len(details), rows*2/3)], s.events(right)))
}

// itemColumns holds the widths of the overview's columns. A column of width 0 is omitted.
type itemColumns struct{ kind, name, state, detail, bar, rate, errors, connections int }

// itemColumns fits the columns into width. It measures all items, so that the columns stay in place
// while the list is scrolled or filtered.
func (s *state) itemColumns(width int) itemColumns {
	c := itemColumns{kind: len("KIND"), name: len("NAME"), state: len("STATE"), rate: when(width >= 56, 8), errors: when(width >= 72, 9), connections: when(width >= 72, 7)}
	for _, item := range s.view.Items {
		c.kind = max(c.kind, plain.of(item.Kind).width())
		c.name = max(c.name, plain.of(item.Name).width())
		c.state = max(c.state, plain.of(item.State).width())
		c.detail = max(c.detail, plain.of(item.Detail).width())
	}
	c.kind = min(c.kind, width/6)
	room := width - c.kind - c.rate - c.errors - c.connections - 7
	c.state = min(c.state, max(room-c.name, room*11/20))
	c.name = min(c.name, room-c.state)
	room -= c.name + c.state
	c.detail = when(room >= 14, min(c.detail, room-2))
	if room -= c.detail + when(c.detail > 0, 2); width != unlimited {
		c.bar = room
	}
	return c
}

// itemWindow renders the visible part of the list, in at most rows lines.
func (s *state) itemWindow(width, rows int) []line {
	l := &s.list
	filtered := l.filter != "" || l.onlyProblems
	from, to := window(l.cursor.row, len(l.items), rows-1-when(filtered || len(l.items) >= rows, 1))
	lines := s.itemTable(s.itemColumns(width), from, to, l.order == itemsByKind && len(l.items)+2*len(kinds()) <= rows)
	var foot line
	if hidden := slices.Concat(l.items[:from], l.items[to:]); len(hidden) > 0 {
		foot = dim.of(arrows(from, to, len(l.items)) + " " + human.Thousands(len(hidden)) + " more")
		if n := len(slices.DeleteFunc(hidden, func(item api.Item) bool { return item.Problems == 0 })); n > 0 {
			foot = join(foot, warn.of(", "+human.Thousands(n)+" with problems"))
		}
	}
	if filtered {
		what := when(l.onlyProblems, " with problems") + when(l.filter != "", ` for "`+short(l.filter)+`"`)
		foot = join(foot, accent.of(when(foot != nil, ";")+" "+human.Thousands(len(l.items))+" of "+human.Thousands(len(s.view.Items))+what+"; esc shows all"))
	}
	return append(lines, when(foot != nil, []line{foot})...)
}

// itemTable renders a header and a range of the list. If spaced is set, an empty line follows the
// items with problems and each kind.
func (s *state) itemTable(c itemColumns, from, to int, spaced bool) []line {
	l := &s.list
	most := 0.0
	for _, item := range s.view.Items {
		most = max(most, item.Rate)
	}
	row := func(mark, kind, name, state, detail, bar, rate, errors, connections line) line {
		return join(mark.left(3), kind.left(c.kind), gap(1), name.left(c.name+1), gap(2), state.left(c.state), when(c.detail > 0, join(gap(2), detail.left(c.detail))),
			when(c.bar >= 10, join(gap(2), bar)).left(c.bar), rate.right(c.rate), errors.right(c.errors), connections.right(c.connections))
	}
	head := func(text string, o itemOrder) line {
		return dim.of(text + when(l.order == o && o != itemsByKind, "↓"))
	}
	lines := []line{row(nil, dim.of("KIND"), dim.of(" NAME"), dim.of("STATE"), dim.of("DETAIL"), when(most > 0, dim.of("REQUESTS")),
		head("REQ/S", itemsByRate), head("ERRORS", itemsByErrors), head("CONNS", itemsByConnections))}
	section := func(item api.Item) string { return when(item.Problems == 0, item.Kind) }
	for i := from; i < to; i++ {
		item := l.items[i]
		if spaced && i > from && section(item) != section(l.items[i-1]) {
			lines = append(lines, nil)
		}
		st := levelStyle(item.Level)
		lines = append(lines, row(st.of(marker(item.Level)), dim.of(item.Kind), entry(item.Name, c.name, l.cursor.listed && l.cursor.row == i),
			st.of(item.State), dim.of(item.Detail), accent.repeat(signHome, cells(int(10*item.Rate), int(10*most), c.bar-2)),
			when(item.Counted, plain.of(human.Rate(item.Rate))), when(item.Counted, errorShare(item.Errors, item.Rate)),
			when(item.Connections > 0, plain.of(human.Thousands(item.Connections)))))
	}
	return lines
}

// itemDetails renders an item in full, with its problems.
func (s *state) itemDetails(item api.Item, width int) []line {
	lines := []line{levelStyle(item.Level).of(item.State)}
	if item.Detail != "" {
		lines = append(lines, plain.of(item.Detail))
	}
	if item.Counted {
		lines = append(lines, join(plain.of(human.Rate(item.Rate)+" requests/s, errors "), errorShare(item.Errors, item.Rate),
			when(item.Connections > 0, plain.of(", "+human.Count(item.Connections, "connection")))))
	}
	subject := core.Subject{Kind: item.Kind, Name: item.Name}
	if item.Pool != "" { // routes and announced services have the problems of their pools
		subject = core.Subject{Kind: api.KindPool, Name: string(item.Pool)}
	}
	own := slices.DeleteFunc(slices.Clone(s.view.Problems), func(p core.Problem) bool { return p.Subject.Kind != subject.Kind || p.Subject.Name != subject.Name })
	lines = stack(unlimited, wrapAll(lines, width), s.describe(own, width))
	if n := item.Problems - len(own); n > 0 {
		lines = slices.Concat(lines, []line{nil}, warn.of(human.Plural(n, "problem is", "problems are")+" not shown here; 'roost status -o json' lists all.").wrap(width))
	}
	return lines
}

func itemPage(opened api.Item) *page {
	return &page{title: opened.Kind + " " + opened.Name, content: func(s *state) []line {
		i := slices.IndexFunc(s.view.Items, func(item api.Item) bool { return itemID(item) == itemID(opened) })
		if i < 0 {
			return []line{plain.of("It is no longer listed.")}
		}
		width, _ := s.dialogSize()
		return s.itemDetails(s.view.Items[i], width)
	}}
}

func (s *state) overviewHints() []line {
	return []line{hint("enter", "open"), hint("!", "problems"), hint("/", "filter"), hint("tab", "next kind"), hint("s", "sort"),
		hint("f", "only problems"), hint("r", "events")}
}

func (s *state) filterPrompt() line {
	hints := when(s.width >= 60, join(hint("enter", "open"), hint("esc", "clear")))
	return spread(join(accent.of(" Filter: "), plain.of(s.list.filter).last(s.width-hints.width()-11), accent.of("_")), hints, s.width)
}
