package tenants

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
	"roost/internal/testkit/budgettest"
)

// TestTenantMoves in package sim covers lists that are only late. These tests cover lists that differ.

// listOf returns the list of lines such as "acme,a globex,b".
func listOf(lines string) Own {
	l := NewList(Rules{Unhashed: true})
	addTo(l, lines)
	return Own{l, func(string) core.NodeID { return "" }}
}

func addTo(l *List, lines string) {
	for line := range strings.FieldsSeq(lines) {
		tenant, node, _ := strings.Cut(line, ",")
		node, hold, _ := strings.Cut(node, ",")
		l.Add(Line{[]byte(tenant), core.NodeID(node), hold}, 0)
	}
}

// compare fetches all of theirs, and returns the number of entries that were sent.
func compare(p *Peer, own, theirs Own, remaps int) (sent int) {
	p.Hear(theirs.Summary(remaps))
	for q, ok := p.Ask(own.List); ok; q, ok = p.Ask(own.List) {
		page := theirs.Answer(q, remaps)
		p.Learn(own, page)
		sent += len(page.Entries)
	}
	p.Review(own)
	return sent
}

func TestOnlyTheTenantsConcernedAreBlocked(t *testing.T) {
	for _, c := range []struct {
		name, own, theirs, blocked string
		differs                    bool
	}{
		{"ahead", "x,a x,held x,b", "x,a x,held", "", false},
		{"behind a hold", "x,a y,a", "x,a y,a x,held", "x", false},
		{"behind a move there and back", "x,a", "x,a x,held x,b x,held x,a", "", false},
		{"another order", "x,a y,b z,a", "y,b x,a z,a", "", true},
		{"another node", "x,a y,b z,a", "x,a y,a z,a", "y", true},
		{"ahead, in another order", "x,a y,b x,held x,c", "y,b x,a x,held", "", true},
		{"shortened there", "x,a y,b x,held x,c", "x,c y,b", "", true},
		{"shortened here", "x,c y,b", "x,a y,b x,held x,c", "", true},
		{"shortened there, after a move that is missing here", "x,a y,b", "x,c y,b", "x", true},
	} {
		var p Peer
		own := listOf(c.own)
		compare(&p, own, listOf(c.theirs), 0)
		if got := strings.Join(p.Blocked(own), " "); got != c.blocked || p.Differs != c.differs || p.BlocksAll(own.List) {
			t.Errorf("%s: blocked %q, differs %v, blocks all %v; want %q, %v, false", c.name, got, p.Differs, p.BlocksAll(own.List), c.blocked, c.differs)
		}
	}
}

func TestLaterLineCanContradictAClaim(t *testing.T) {
	var p Peer
	own := listOf("x,a")
	compare(&p, own, listOf("x,a y,a"), 0)
	addTo(own.List, "y,b")
	p.Review(own)
	if got := p.Blocked(own); len(got) != 1 || !p.Differs {
		t.Errorf("blocked %q, differs %v; want y, true", got, p.Differs)
	}
}

func TestConfirmationEndsADispute(t *testing.T) {
	own := listOf("x,a")
	for name, confirm := range map[string]func(*Peer){
		"there":                      func(p *Peer) { compare(p, own, own, 1) },
		"here, after the peer's end": func(p *Peer) { p.Excuse(own.List, false) },
	} {
		var p Peer
		compare(&p, own, listOf("x,b x,held"), 0)
		p.Excuse(own.List, true)
		if len(p.Blocked(own)) != 1 {
			t.Errorf("%s: a confirmation here has dropped the claim of a reachable peer", name)
		}
		confirm(&p)
		if len(p.Blocked(own)) != 0 || p.BlocksAll(own.List) {
			t.Errorf("%s: the tenant is still blocked: %+v", name, p)
		}
	}
}

func TestOnlyNewEntriesAreFetched(t *testing.T) {
	own := listOf("")
	theirs := listOf("")
	for i := range 50_000 {
		addTo(own.List, fmt.Sprint("tenant", i, ",a"))
		addTo(theirs.List, fmt.Sprint("tenant", i, ",a"))
	}
	addTo(own.List, "x,a y,a z,a")
	addTo(theirs.List, "z,a y,a x,a")
	var p Peer
	if sent := compare(&p, own, theirs, 0); sent > 6 {
		t.Errorf("%d entries were sent for 3 that differ", sent)
	}
	addTo(theirs.List, "new,a")
	if sent := compare(&p, own, theirs, 0); sent != 1 {
		t.Errorf("%d entries were sent for 1 that is new", sent)
	}
}

func TestClaimsAreLimited(t *testing.T) {
	own := listOf("x,a")
	theirs := listOf("x,a")
	for i := range 2 * maxClaims {
		addTo(theirs.List, fmt.Sprint(i, ",a"))
	}
	var p Peer
	compare(&p, own, theirs, 0)
	if len(p.Claims) > maxClaims+maxPageBytes/bytesOfEntry || p.BlocksAll(own.List) {
		t.Errorf("after sign-ups, there are %d claims, and BlocksAll is %v", len(p.Claims), p.BlocksAll(own.List))
	}
	addTo(theirs.List, "x,held")
	if compare(&p, own, theirs, 0); !p.BlocksAll(own.List) {
		t.Error("a hold that is not fetched blocks nothing")
	}
}

func TestChangesTo(t *testing.T) {
	before := listOf("v,a w,a x,a y,a z,a x,held x,b u,a u,held u,removed t,a t,held")
	after := listOf("v,a v,held w,a x,a z,c t,b t,held")
	if got, want := fmt.Sprint(slices.Collect(before.ChangesTo(after.List))), "[{y a } {z a c} {x b a} {t a b}]"; got != want {
		t.Errorf("ChangesTo = %s, want %s", got, want)
	}
}

func TestRequestFindsItsTenantWithoutAllocating(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	own := listOf("x,a y,b")
	var p Peer
	compare(&p, own, listOf("x,a y,b y,held"), 0)
	d := own.TenantList(map[core.MemberID]*Peer{"lb2": &p}, func(core.MemberID) bool { return false })
	table, err := place.ShardTable([]core.NodeID{"a"})
	if err != nil {
		t.Fatal(err)
	}
	view := &core.PoolView{Table: table, Nodes: []core.NodeView{{ID: "a", NodeUses: core.NodeUses{Listed: true}}}}
	for tenant, want := range map[string]core.Obstacle{"x": core.NoObstacle, "y": core.TenantHeld, strings.Repeat("z", 100): core.TenantUnknown} {
		key := []byte(tenant)
		var got core.Tenant
		if n := testing.AllocsPerRun(100, func() { got = view.FindTenant(d, key, 1) }); n > 0 || got.Obstacle != want {
			t.Errorf("%s: %v after %v allocations, want %v after none", tenant, got.Obstacle, n, want)
		}
	}
}

func TestOlderProcessObeysAHoldFromAShortenedFile(t *testing.T) {
	own := listOf("x,a x,held x,b")
	var p Peer
	if p.Obey(own, "x", 2, true) {
		t.Error("a list that follows the file confirms a hold that it has ended")
	}
	if !p.Obey(own, "x", 2, false) || !p.Disputes(own, "x") {
		t.Errorf("a list that no longer follows the file has the claims %v, want one that holds the tenant", p.Claims)
	}
}
