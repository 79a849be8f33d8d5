package top

import "slices"

// helpPage lists the keys of the current screen, and explains its figures.
func (s *state) helpPage() *page {
	row := func(key, does string) line { return join(bold.of(key).left(7), plain.of(does)) }
	var keys []line
	var figures string
	switch {
	case s.onOverview():
		keys = []line{
			row("↑ ↓", "select; also j k, page up and down, g first, G last"),
			row("tab", "go to the next kind"),
			row("enter", "open the pool or service, or show details"),
			row("/", "filter by words in the kind, name, state or detail"),
			row("f", "filter: only entries with problems"),
			row("esc", "clear the filters"),
			row("s", "sort by kind, requests, errors, connections"),
		}
		figures = "Entries with problems come first. !! means that clients are refused, and ! is a warning. A route has the mark of its pool. " +
			"Figures cover the last ten seconds."
	case s.view.Service != nil:
		keys = []line{row("↑ ↓", "scroll the output; also j k, page up and down, g, G"), row("esc o", "go to the overview")}
		figures = "The output has the last 100 lines. 'roost services logs' prints more."
	default:
		keys = []line{
			row("↑ ↓", "select; also j k, page up and down, g first, G last"),
			row("tab", "go from nodes to keys or groups, and back"),
			row("enter", "explain the selected node or key"),
			row("/", "find a node, or any key"),
			row("d", "drain the node; changes show a preview to confirm"),
			row("p", "pin the key, or a key to the node"),
			row("u", "undrain the node, or unpin the key"),
			row("f", "filter: only nodes that are not healthy"),
			row("s", "sort the nodes by the next column"),
			row("x", "read-only on and off"),
			row("esc o", "go to the overview"),
		}
		figures = "A request came home if its node had served its key in the last ten minutes. If not, that node was busy or gone, or the key was moved. " +
			"Work is a key's share of the time that the pool's nodes were busy. " +
			"Figures cover the last ten seconds, graphs and moves the last hour. ~ marks an estimate from a sample."
		if s.view.Groups != nil {
			figures = "A group is all connections with one key. It is split while some of them are at another node than its owner. " +
				"A node's share is its fair number of connections. Connections and groups are counted across all balancers."
		}
	}
	return &page{title: "Help", content: fixed(slices.Concat(keys, []line{
		row("!", "all problems, and what to do"),
		row("r", "recent "+when(s.onPool(), "moves and ")+"events"),
		row("q", "quit"),
		nil,
		plain.of(figures),
	})...)}
}
