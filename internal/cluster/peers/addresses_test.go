package peers

import (
	"context"
	"slices"
	"testing"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/messages"
	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/store"
	"roost/internal/testkit/waittest"
)

func TestAddressOfMemberThatLeftIsRemovedFromFileAndStore(t *testing.T) {
	n := newNetwork(t)
	s := store.NewMemory()
	leaving := newNetwork(t)
	ctx, stop := context.WithCancel(leaving.ctx)
	defer stop()
	leaving.ctx = ctx
	other := leaving.member('b', gossip.Options{Self: core.Member{Roles: core.Balancer}})
	if _, err := s.RegisterMember(t.Context(), other.Self()); err != nil {
		t.Fatal(err)
	}
	for _, message := range []any{control.State{Leaving: true}, control.Lists{}} {
		if err := other.PublishTopic(messages.Encode(message)); err != nil {
			t.Fatal(err)
		}
	}
	p := n.peer('a', func(o *Options) {
		o.Config.State = t.TempDir()
		o.Store = s
	})
	waittest.For(t, "the member's state has arrived", func() bool {
		saved, _ := p.control.SavedPeers(t.Context())
		return len(saved) == 1 && saved[0].Leaving
	})
	p.saveAddresses()
	if saved := p.savedAddresses(); !slices.Equal(saved, []string{other.Self().Addr}) {
		t.Fatalf("savedAddresses() = %q, want only %s", saved, other.Self().Addr)
	}
	stop()
	waittest.For(t, "the address is neither saved nor registered", func() bool {
		registered, err := s.RegisterMember(t.Context(), core.Member{ID: "self"})
		return err == nil && len(p.savedAddresses()) == 0 &&
			!slices.ContainsFunc(registered, func(m core.Member) bool { return m.Addr == other.Self().Addr })
	})
}
