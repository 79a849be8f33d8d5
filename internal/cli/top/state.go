package top

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// state holds all inputs of a frame. Its methods do no I/O and read no clock.
type state struct {
	view          *api.View
	screen        api.Screen // chosen by the user; view catches up later
	lost          bool       // the balancer is not responding, and view is stale
	width, height int
	zone          *time.Location

	readOnly bool // set permanently by --read-only
	locked   bool // read-only mode toggled by the user

	list       itemList // of the overview; kept while another screen is shown
	outputBack int      // lines by which the output of a service is scrolled back

	order        order
	onlyProblems bool
	nodes        []api.ViewNode // the view's nodes, filtered and sorted
	node, key    cursor
	inKeys       bool // the list of keys has the focus

	dialog   dialog
	notice   line // replaces the hints until the next key press, or for noticeFor
	noticeAt time.Time
	quit     bool
}

const noticeFor = 6 * time.Second

// cursor tracks a list entry as it changes position. While the entry is not listed, nothing is
// selected, so that a key press cannot act on a neighbour by mistake.
type cursor struct {
	id     string
	row    int // last known position
	listed bool
	chosen bool // selected explicitly by the user
}

func (c *cursor) follow(ids []string) {
	i := slices.Index(ids, c.id)
	c.listed = i >= 0
	if c.listed {
		c.row = i
	} else if c.id == "" {
		c.move(ids, 0)
	}
}

func (c *cursor) move(ids []string, by int) {
	if len(ids) > 0 {
		c.row = min(max(c.row+by, 0), len(ids)-1)
		c.id = ids[c.row]
		c.listed = true
		c.chosen = by != 0
	}
}

// window returns the visible range of a list of n entries, given the current entry and the number
// of rows.
func window(current, n, rows int) (from, to int) {
	rows = max(rows, 0)
	from = max(min(current-rows*2/3, n-rows), 0)
	return from, min(from+rows, n)
}

type order int

const (
	byState order = iota
	byWarm
	byRate
	byErrors
	byLatency
	byName
	orders
)

func (o order) String() string {
	return [...]string{"state", "warm keys", "requests", "errors", "p99", "name"}[o]
}

func (o order) compare(a, b api.ViewNode) int {
	switch o {
	case byState:
		return slices.Index(states(), a.State) - slices.Index(states(), b.State)
	case byWarm:
		return cmp.Or(cmp.Compare(b.Open, a.Open), cmp.Compare(b.Warm, a.Warm)) // only pools with groups set Open
	case byRate:
		return cmp.Compare(b.Rate, a.Rate)
	case byErrors:
		return cmp.Compare(b.Errors, a.Errors)
	case byLatency:
		return cmp.Compare(b.P99, a.P99)
	}
	return 0 // the view is already sorted by name
}

func (s *state) show(v *api.View) {
	if s.view != nil && s.view.Shows() != v.Shows() {
		s.node = cursor{}
		s.key = cursor{}
		s.inKeys = false
		s.outputBack = 0
		if _, asking := s.dialog.(*question); !asking { // a question stores its own pool, so it can stay open
			s.dialog = nil
		}
	}
	if v.Time.Sub(s.noticeAt) > noticeFor {
		s.notice = nil
	}
	s.view = v
	s.screen = v.Shows()
	s.lost = false
	s.arrange()
}

func (s *state) onOverview() bool { return s.view.Screen == api.ScreenOverview }

func (s *state) onPool() bool { return !s.onOverview() && s.view.Service == nil }

func (s *state) arrange() {
	if s.onOverview() {
		s.list.arrange(s.view.Items)
	}
	s.nodes = slices.DeleteFunc(slices.Clone(s.view.Nodes), func(n api.ViewNode) bool { return s.onlyProblems && n.State == api.StateHealthy })
	slices.SortStableFunc(s.nodes, s.order.compare)
	s.node.follow(s.nodeIDs())
	s.key.follow(s.keyIDs())
	// Problems are at the top of the list, so scroll down only to follow a node that the user
	// chose.
	if rows, _ := s.listRows(); !s.node.chosen && len(s.nodes) > rows-2 && s.node.row > max(rows-3, 0)*2/3 {
		s.node.row = 0
		s.node.listed = false
	}
}

func (s *state) setNotice(l line) {
	s.notice = l
	s.noticeAt = s.view.Time
}

func (s *state) nodeIDs() (ids []string) {
	for _, n := range s.nodes {
		ids = append(ids, string(n.ID))
	}
	return ids
}

// listedKeys returns the entries of a pool's second list: its busiest keys, or its largest groups.
func (s *state) listedKeys() (keys []api.BusyKey) {
	if s.view.Groups == nil {
		return s.view.Keys
	}
	for _, g := range s.view.Groups.Largest {
		keys = append(keys, api.BusyKey{Key: g.Name, Masked: g.Masked, Homes: []core.NodeID{g.Node}})
	}
	return keys
}

func (s *state) keyIDs() (ids []string) {
	for _, k := range s.listedKeys() {
		id := k.Key
		for slices.Contains(ids, id) { // masked keys may be identical
			id += "\x00"
		}
		ids = append(ids, id)
	}
	return ids
}

func (s *state) findNode(id core.NodeID) *api.ViewNode {
	if i := slices.IndexFunc(s.view.Nodes, func(n api.ViewNode) bool { return n.ID == id }); i >= 0 {
		return &s.view.Nodes[i]
	}
	return nil
}

func (s *state) mayChange() bool { return !s.readOnly && !s.locked }

// tooSmall reports whether the screen is too small to show a confirmation dialog.
func (s *state) tooSmall() bool { return s.width < 32 || s.height < 8 }
