package membership

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"roost/internal/core"
)

// cluster has running balancers, in virtual time.
type cluster struct {
	now       time.Time
	skew      map[core.MemberID]time.Duration
	records   map[core.MemberID]*Record
	processes byte
}

func newCluster(ids ...core.MemberID) *cluster {
	c := &cluster{now: time.Unix(1e9, 0), skew: map[core.MemberID]time.Duration{}, records: map[core.MemberID]*Record{}}
	for _, id := range ids {
		c.start(id)
	}
	c.connect(ids...)
	return c
}

func (c *cluster) clock(id core.MemberID) time.Time {
	c.now = c.now.Add(time.Second)
	return c.now.Add(c.skew[id])
}

// start starts a new process, with the saved entries of the last one.
func (c *cluster) start(id core.MemberID) {
	var saved Entries
	if old := c.records[id]; old != nil {
		text, _ := json.Marshal(old.Entries())
		json.Unmarshal(text, &saved)
	}
	c.processes++
	c.records[id] = New(core.Member{ID: id, Incarnation: core.Incarnation{c.processes}})
	c.records[id].Merge(c.clock(id), saved)
}

// connect lets some balancers reach only each other, and exchange their entries.
func (c *cluster) connect(ids ...core.MemberID) {
	for _, id := range ids {
		var others []core.Member
		for _, other := range ids {
			if other != id {
				others = append(others, c.records[other].self)
			}
		}
		c.records[id].SetReachable(c.clock(id), others)
	}
	c.exchange(ids...)
}

func (c *cluster) exchange(ids ...core.MemberID) {
	for range 3 {
		for _, to := range ids {
			for _, from := range ids {
				c.records[to].Merge(c.clock(to), c.records[from].Entries())
			}
		}
	}
}

func (c *cluster) want(t *testing.T, when string, id core.MemberID, want ...core.MemberID) {
	t.Helper()
	if got := c.records[id].Counted(); !slices.Equal(got, want) {
		t.Errorf("%s, %s counts %v, want %v", when, id, got, want)
	}
}

func TestMissingBalancerCountsUntilItIsForgotten(t *testing.T) {
	c := newCluster("a", "b", "c")
	c.connect("a", "b")
	c.now = c.now.AddDate(1, 0, 0)
	c.connect("a", "b")
	c.want(t, "after a year", "a", "b", "c")
	c.start("a")
	c.want(t, "after a restart without peers", "a", "b", "c")
	c.start("d")
	c.connect("a", "d")
	c.want(t, "after a late join", "d", "a", "b", "c")

	c.skew["d"] = -24 * time.Hour * 1000
	c.records["d"].Forget(c.clock("d"), "c")
	c.connect("a", "b", "d")
	c.records["b"].Mention([]core.MemberID{"c"})
	c.want(t, "after a balancer with a slow clock has forgotten c", "b", "a", "d")
	c.connect("c", "d")
	c.connect("a", "b", "d")
	c.want(t, "after c has returned for a moment", "b", "a", "c", "d")
}

func TestLeavingEndsOnlyThatProcess(t *testing.T) {
	c := newCluster("a", "b")
	leaving := c.records["b"].self
	c.records["a"].Leave(c.clock("a"), leaving)
	c.start("c")
	c.connect("a", "b", "c")
	c.want(t, "after a join while b drains", "c", "a")

	c.start("b")
	c.connect("a", "b")
	c.start("d")
	c.records["a"].Leave(c.clock("a"), leaving)
	c.records["d"].Leave(c.clock("d"), leaving)
	c.connect("a", "d")
	c.want(t, "after a late message of the first process of b", "d", "a", "b", "c")
}

func TestForgottenBalancerThatStillHasAPeerCountsAgain(t *testing.T) {
	c := newCluster("a", "b", "c")
	c.records["a"].Forget(c.clock("a"), "c")
	c.exchange("a", "b")
	c.want(t, "while b has not noticed a crash of c", "b", "a")
	c.exchange("b", "c")
	c.want(t, "after an exchange with c", "b", "a", "c")
}

func TestEntriesAreBounded(t *testing.T) {
	c := newCluster("a", "b")
	r := c.records["a"]
	var last core.MemberID
	for i := range 3 * maxGone {
		last = core.MemberID(fmt.Sprint("pod", i))
		pod := core.Member{ID: last, Incarnation: core.Incarnation{1}}
		r.SetReachable(c.clock("a"), []core.Member{c.records["b"].self, pod})
		if i%2 == 0 {
			r.Leave(c.clock("a"), pod)
		}
	}
	c.connect("a", "b")
	if got, want := len(r.Entries()), 2+maxMissing+maxGone; got != want {
		t.Errorf("there are %d entries, want %d", got, want)
	}
	if counted := r.Counted(); !slices.Contains(counted, "b") || !slices.Contains(counted, last) {
		t.Errorf("Counted() = %v, want the reachable b and the latest missing balancer %s", counted, last)
	}
}

func TestBalancersThatMeetAgreeAndCountEachOther(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		ids := []core.MemberID{"a", "b", "c", "d"}
		c := newCluster(ids...)
		anyID := rapid.SampledFrom(ids)
		for range rapid.IntRange(0, 30).Draw(t, "steps") {
			id := anyID.Draw(t, "balancer")
			other := anyID.Draw(t, "other")
			switch rapid.IntRange(0, 4).Draw(t, "step") {
			case 0:
				c.start(id)
			case 1:
				c.connect(slices.Compact([]core.MemberID{id, other})...)
			case 2:
				c.records[id].Forget(c.clock(id), other)
			case 3:
				c.records[id].Leave(c.clock(id), c.records[other].self)
				c.start(other)
			case 4:
				c.skew[id] = time.Duration(rapid.IntRange(-9, 9).Draw(t, "skew")) * time.Minute
			}
		}
		c.connect(ids...)
		for id, r := range c.records {
			if len(r.Counted()) != len(ids)-1 || !maps.Equal(r.Entries(), c.records["a"].Entries()) {
				t.Fatalf("%s has %v, want all to count, and the entries of a: %v", id, r.Entries(), c.records["a"].Entries())
			}
		}
	})
}
