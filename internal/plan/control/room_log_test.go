package control

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

// censusOfSlots returns a census with one small group in each of the first n slots.
func censusOfSlots(n int) Counted {
	c := core.Census{Pool: "fn", Slots: make([]uint32, 4096)}
	for i := range n {
		c.Slots[i] = 2
		c.Ranges = append(c.Ranges, core.FineRange(core.KeyHash(i)<<52))
	}
	return Counted{[]core.Census{c}}
}

// editsWithDown returns the edits that take node a down.
func editsWithDown() Edited {
	hold := core.Hold{Kind: core.Down, Cause: "operator"}
	return Edited{&core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Holds: map[core.NodeID]core.Hold{"a": hold}}}}}
}

func (s *stage) groupsOn(node core.NodeID) (count int) {
	for g := range s.world.inventory("fn").Groups(nil) {
		if g.Node == node {
			count++
		}
	}
	return count
}

func TestSmallMovesAreLoggedWithTheirKeysUnlessHidden(t *testing.T) {
	for show, named := range map[core.ShowKeys]int{core.ShowKeysAuto: 1, core.ShowKeysNone: 0} {
		cfg := roomsConfig("ab")
		cfg.Admin.ShowKeys = show
		s := standalone(t, cfg)
		s.world.groupNames = func(dst []core.GroupName, _ core.PoolID, coarse core.KeyRange) []core.GroupName {
			return append(dst, core.GroupName{Hash: coarse.FirstHash() + 1, Key: "acme"})
		}
		s.do(censusOfSlots(20))
		s.run(time.Second)
		groups := s.groupsOn("a")
		s.do(editsWithDrain("a", 1, 0))
		s.run(2 * time.Second)
		s.wantLogged("connections=2 from=a to=b cause=drain", groups)
		s.wantLogged(" key=acme key_hash=", named*groups)
		s.wantLogged("omitted", 0)
	}
}

func TestLogOfMovesIsLimitedExceptForLargeGroups(t *testing.T) {
	s := standalone(t, roomsConfig("ab"))
	census := censusOfSlots(4096)
	s.do(census)
	s.run(time.Second)
	var last core.Group
	for g := range s.world.inventory("fn").Groups(nil) {
		if g.Node == "a" {
			last = g
		}
	}
	census = censusOfSlots(4096)
	census.Pools[0].Slots[last.Hash>>52] = 200
	census.Pools[0].Keys = map[core.KeyHash]uint32{last.Hash: 200}
	s.do(census)
	s.run(time.Second)
	small := s.groupsOn("a") - 1
	s.do(editsWithDown())
	s.run(2 * time.Second)
	s.wantLogged(core.GroupMovedMessage, moveLogBurst)
	s.wantLogged(fmt.Sprint("omitted=", small-moveLogBurst), 1)
	s.wantLogged("large group moves to another node", 1)
	s.want("lines allowed after a minute", s.world.moveLog.allowance(s.now.Add(time.Minute)), moveLogBurst)
}

func TestPreviewsCountGroupsAndNameWhatStaysBehind(t *testing.T) {
	s := standalone(t, roomsConfig("ab", func(p *core.Pool) {
		p.Settings.Moves.WhenRequired = true
		p.Settings.Moves.OnDisk = true
		p.Settings.Moves.Remember = time.Hour
	}))
	s.do(censusOfSlots(40))
	s.run(time.Second)
	all := s.groupsOn("a")
	s.do(censusOfSlots(20))
	s.run(time.Minute)
	connected := s.poolStatus().Moves.Nodes[0].Connections / 2
	moved := fmt.Sprintf("%d groups move: %d connected, with %d connections, and %d sleeping. "+
		"Their sessions, queued messages and retained messages stay behind on a.", all, connected, 2*connected, all-connected)
	for _, c := range []struct {
		change core.Change
		want   string
	}{
		{drainOf("a"), moved},
		{core.SetHold{Pool: "fn", Node: "a", Hold: core.Hold{Kind: core.Down}}, moved},
		{core.AddNode{Pool: "fn", Node: numberedNode(1)}, "Existing groups stay on their nodes, unless you run 'roost rebalance start'. " +
			string(numberedNode(1).ID) + " gets all new groups until it has its share."},
	} {
		if hold, ok := c.change.(core.SetHold); ok {
			hold.Force = true
			c.change = hold
		}
		draft, err := s.world.fork(s.now, c.change).try()
		if err != nil {
			t.Fatal(err)
		}
		if text := strings.Join(draft.Compare(maps.All(map[core.KeyHash]float64{})).Lines, " "); !strings.Contains(text, c.want) {
			t.Errorf("the preview of %+v is %q, want it to contain %q", c.change, text, c.want)
		}
	}
}

func TestPreviewOfARebalanceChangesNothingAndComesTrue(t *testing.T) {
	required := func(p *core.Pool) { p.Settings.Moves.WhenRequired = true }
	s := standalone(t, roomsConfig("ab", required))
	s.do(censusOfSlots(60))
	s.run(time.Second)
	s.do(Configured{roomsConfig("abc", required)})
	s.passChecks()
	s.run(10 * time.Second)
	played, err := s.world.forkRebalance(s.now, "fn").try(func() bool { return false })
	if err != nil {
		t.Fatal(err)
	}
	p := played.Compare()
	s.run(10 * time.Second)
	s.want("groups on c after the preview", s.groupsOn("c"), 0)
	s.do(RebalanceAsked{Pool: "fn"})
	s.run(10 * time.Second)
	if p.Groups.Connected == 0 || p.Groups.Connected != s.groupsOn("c") || !strings.Contains(strings.Join(p.Lines, " "), "From a to c: ") {
		t.Errorf("the preview is %+v, want the %d groups that have moved to c", p, s.groupsOn("c"))
	}
}
