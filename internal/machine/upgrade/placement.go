package upgrade

import (
	"slices"
	"time"

	"roost"
)

// In a pool with owners an older process must know where every key lives now, so that its engine finds the connections that are
// elsewhere. It names its pools (OpenPool), and gets a Placement whenever one of them changes. A placement builds on the one
// before. If it is not confirmed, one follows that builds on nothing.

// Tables turns tables into bytes, and back. The functions are those of package place.
type Tables struct {
	Encode func(*roost.Table) []byte
	Decode func([]byte) (*roost.Table, error)
	Delta  func(old, next *roost.Table) []byte
	Patch  func(old *roost.Table, delta []byte) (*roost.Table, error)
}

// Placement is where the keys of a pool live. Deaths and drains are in the rules of the same message.
type Placement struct {
	Pool  roost.PoolID `json:"pool"`
	Stamp int64        `json:"stamp"` // by which it is confirmed

	Digest roost.Digest `json:"digest"`          // of the table
	Table  []byte       `json:"table,omitempty"` // all of it,
	Delta  []byte       `json:"delta,omitempty"` // or what changed, or neither
	Nodes  []PlacedNode `json:"nodes,omitempty"` // in the order of its roster

	Rate     int  `json:"rate,omitempty"` // this process's part of PoolRate
	Paused   bool `json:"paused,omitempty"`
	Minority bool `json:"minority,omitempty"`

	PoolRate  int  `json:"pool_rate,omitempty"` // what an engine needs of roost.MoveSettings
	LimitsNew bool `json:"limits_new,omitempty"`
}

// PlacedNode is how a node is reached.
type PlacedNode struct {
	Address string            `json:"address,omitempty"`
	Ports   map[string]string `json:"ports,omitempty"`
	Public  string            `json:"public,omitempty"`
	Barred  bool              `json:"barred,omitempty"`
	Via     roost.MemberID    `json:"via,omitempty"`
}

// The wait for a confirmation doubles from confirmWithin to confirmAtLast: a process may be unable to read our tables.
const (
	confirmWithin = time.Second
	confirmAtLast = time.Minute
)

// sentPool is what an older process was last told of a pool.
type sentPool struct {
	view     roost.PoolView
	stamp    int64
	patience time.Duration
	resendAt time.Time
}

// placements are the news for a process that has open. all is what all older processes have.
func (p *olderProcess) placements(s *roost.Snapshot, open *Open, all []Open, tables Tables, now time.Time) (news []Placement) {
	for _, has := range open.Pools {
		i := poolIndex(s, has.Pool)
		if i < 0 || !has.Owners && !hasOwners(&s.Pools[i]) {
			continue
		}
		view := s.Pools[i]
		view.Pace.Rate = partOfRate(&view, open, all)
		if p.sent[has.Pool] == nil {
			p.sent[has.Pool] = &sentPool{}
		}
		if next, ok := p.sent[has.Pool].next(&view, has, tables, now); ok {
			news = append(news, next)
		}
	}
	return news
}

// partOfRate divides the balancer's rate between one older process and the others that have something to move.
func partOfRate(view *roost.PoolView, open *Open, all []Open) int {
	parts := 1
	for i := range all {
		if &all[i] != open && slices.ContainsFunc(all[i].Census, func(c roost.Census) bool { return c.Pool == view.ID && c.Strays > 0 }) {
			parts++
		}
	}
	return (view.Pace.Rate + parts - 1) / parts
}

func (s *sentPool) next(view *roost.PoolView, has OpenPool, tables Tables, now time.Time) (_ Placement, ok bool) {
	if s.stamp != 0 && has.Stamp == s.stamp {
		s.patience, s.resendAt = confirmWithin, now.Add(confirmWithin)
	}
	anew := !now.Before(s.resendAt)
	if !anew && samePlacement(&s.view, view) {
		return Placement{}, false
	}
	next := placementOf(view)
	if anew {
		s.patience = min(max(2*s.patience, confirmWithin), confirmAtLast)
		s.resendAt = now.Add(s.patience)
		if has.Table != next.Digest {
			next.Table = tables.Encode(view.Table)
		}
	} else if s.view.Table.SlotBits != view.Table.SlotBits { // Patch refuses a divided table
		next.Table = tables.Encode(view.Table)
	} else if s.view.Table.Digest != next.Digest {
		next.Delta = tables.Delta(s.view.Table, view.Table)
	}
	s.view, s.stamp = *view, max(now.UnixNano(), s.stamp+1) // unlike those of the process before this one
	next.Stamp = s.stamp
	return next, true
}

func samePlacement(a, b *roost.PoolView) bool {
	return a.Table.Digest == b.Table.Digest && a.Pace == b.Pace && a.Minority == b.Minority && a.Settings.Moves == b.Settings.Moves &&
		slices.EqualFunc(a.Nodes, b.Nodes, func(a, b roost.NodeView) bool {
			return a.Addr == b.Addr && a.Ports == b.Ports && a.Barred == b.Barred && a.Via == b.Via
		})
}

func placementOf(view *roost.PoolView) Placement {
	p := Placement{Pool: view.ID, Digest: view.Table.Digest, Nodes: make([]PlacedNode, len(view.Nodes)), Rate: view.Pace.Rate,
		Paused: view.Pace.Paused, Minority: view.Minority, PoolRate: view.Settings.Moves.Rate, LimitsNew: view.Settings.Moves.LimitsNew}
	for i, n := range view.Nodes {
		p.Nodes[i] = PlacedNode{Address: n.Addr, Barred: n.Barred}
		if n.Via != nil {
			p.Nodes[i].Via = n.Via.Member
		}
		if n.Ports != nil {
			p.Nodes[i].Ports, p.Nodes[i].Public = n.Ports.Addrs, n.Ports.Public
		}
	}
	return p
}

func hasOwners(p *roost.PoolView) bool { return p.Table.Policy.Owner != roost.Shared }

func poolIndex(s *roost.Snapshot, id roost.PoolID) int {
	for i := range s.Pools {
		if s.Pools[i].ID == id {
			return i
		}
	}
	return -1
}
