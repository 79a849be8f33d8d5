package peers

import (
	"fmt"
	"slices"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

func awaitKnown(t *testing.T, p *Peers, want ...core.MemberID) {
	t.Helper()
	waittest.Until(t, func() string {
		if got := p.KnownBalancers(); !slices.Equal(got, want) {
			return fmt.Sprintf("%s knows the balancers %v, want %v", p.o.Self.ID, got, want)
		}
		return ""
	})
}

func TestBalancerThatControlHasDroppedIsKnownUntilItIsForgotten(t *testing.T) {
	n := newNetwork(t)
	state := t.TempDir()
	withState := func(o *Options) { o.Config.State = state }
	first := n.peer('a', withState)
	first.known.mention("x")
	first.Save(t.Context())

	restarted := n.peer('a', withState)
	awaitKnown(t, restarted, "x")
	late := n.peer('b', nil)
	waittest.For(t, "the join", func() bool {
		joined, _ := late.Join(t.Context(), []string{restarted.Cluster().Self().Addr})
		return joined == 1
	})
	awaitKnown(t, late, "a", "x")

	s := core.Status{Pools: []core.PoolStatus{{Data: &core.DataStatus{}}}}
	s.Members.Members = []core.MemberStatus{{ID: "a"}, {ID: "b"}}
	late.Describe(&s)
	if !slices.Equal(s.Members.Missing, []core.MemberID{"x"}) {
		t.Errorf("the status lists %v as missing, want x", s.Members.Missing)
	}
	if err := late.Forget(t.Context(), "x"); err != nil {
		t.Fatal(err)
	}
	awaitKnown(t, late, "a")
	awaitKnown(t, restarted, "b")
	if err := late.Forget(t.Context(), "x"); err == nil {
		t.Error("a second Forget succeeds, want an error for the unknown member")
	}
}
