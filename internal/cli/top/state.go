package top

import (
	"cmp"
	"slices"
	"time"

	"roost"
	"roost/internal/admin/api"
)

// state is all that a frame is made of. Its methods do no I/O and read no clock.
type state struct {
	view          *api.View
	pool          roost.PoolID // that the user chose; the view follows
	lost          bool         // the balancer does not answer, and the view is old
	width, height int
	zone          *time.Location

	readOnly bool // by the flag, for good
	locked   bool // by the user, until they unlock

	order        order
	onlyProblems bool
	nodes        []api.ViewNode // of the view, filtered and sorted
	node, key    cursor
	inKeys       bool // the list of keys has the focus

	dialog   dialog
	notice   line // stands in for the hints, until the next key or for noticeFor
	noticeAt time.Time
	quit     bool
}

const noticeFor = 6 * time.Second

// cursor sticks to an entry of a list, wherever that goes. While the entry is not listed nothing is selected: a key that was meant for it
// must not hit its neighbour.
type cursor struct {
	id     string
	row    int // where it was last
	listed bool
	chosen bool // by the user
}

func (c *cursor) follow(ids []string) {
	i := slices.Index(ids, c.id)
	if c.listed = i >= 0; c.listed {
		c.row = i
	} else if c.id == "" {
		c.move(ids, 0)
	}
}

func (c *cursor) move(ids []string, by int) {
	if len(ids) > 0 {
		c.row = min(max(c.row+by, 0), len(ids)-1)
		c.id, c.listed, c.chosen = ids[c.row], true, by != 0
	}
}

// window is the part of a list of n entries that is shown in so many rows.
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
		return cmp.Compare(b.Warm, a.Warm)
	case byRate:
		return cmp.Compare(b.Rate, a.Rate)
	case byErrors:
		return cmp.Compare(b.Errors, a.Errors)
	case byLatency:
		return cmp.Compare(b.P99, a.P99)
	}
	return 0 // a view is sorted by name
}

func (s *state) show(v *api.View) {
	if s.view != nil && s.view.Pool != v.Pool {
		s.node, s.key, s.inKeys = cursor{}, cursor{}, false
		if _, asking := s.dialog.(*question); !asking { // which knows its own pool
			s.dialog = nil
		}
	}
	if v.Time.Sub(s.noticeAt) > noticeFor {
		s.notice = nil
	}
	s.view, s.pool, s.lost = v, v.Pool, false
	s.arrange()
}

func (s *state) arrange() {
	s.nodes = slices.DeleteFunc(slices.Clone(s.view.Nodes), func(n api.ViewNode) bool { return s.onlyProblems && n.State == api.StateHealthy })
	slices.SortStableFunc(s.nodes, s.order.compare)
	s.node.follow(s.nodeIDs())
	s.key.follow(s.keyIDs())
	// The list scrolls away from its top, where the problems are, only after a node that the user chose.
	if rows, _ := s.listRows(); !s.node.chosen && len(s.nodes) > rows-2 && s.node.row > max(rows-3, 0)*2/3 {
		s.node.row, s.node.listed = 0, false
	}
}

func (s *state) say(l line) { s.notice, s.noticeAt = l, s.view.Time }

func (s *state) nodeIDs() (ids []string) {
	for _, n := range s.nodes {
		ids = append(ids, string(n.ID))
	}
	return ids
}

func (s *state) keyIDs() (ids []string) {
	for _, k := range s.view.Keys {
		id := k.Key
		for slices.Contains(ids, id) { // masked keys may look alike
			id += "\x00"
		}
		ids = append(ids, id)
	}
	return ids
}

func (s *state) findNode(id roost.NodeID) *api.ViewNode {
	if i := slices.IndexFunc(s.view.Nodes, func(n api.ViewNode) bool { return n.ID == id }); i >= 0 {
		return &s.view.Nodes[i]
	}
	return nil
}

func (s *state) mayChange() bool { return !s.readOnly && !s.locked }

// tooSmall reports whether a question could not be read.
func (s *state) tooSmall() bool { return s.width < 32 || s.height < 8 }
