package admin

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

func TestGroupsOfANodeAreSortedMaskedAndCounted(t *testing.T) {
	groups := slices.Values([]core.Group{
		{GroupName: core.GroupName{Hash: 0xabcdef12 << 32}, Node: "a"},
		{GroupName: core.GroupName{Key: "sleeper"}, Node: "a"},
		{GroupName: core.GroupName{Key: "elsewhere"}, Node: "b", Connections: 50},
		{GroupName: core.GroupName{Key: "caf\xc3", Cut: true}, Node: "a", Connections: 2, About: true},
		{GroupName: core.GroupName{Hash: 1 << 32, Key: "\xff"}, Node: "a", Connections: 3},
		{GroupName: core.GroupName{Key: "acme"}, Node: "a", Connections: 9},
	})
	all := []api.NodeGroup{{Key: "acme", Connections: 9}, {Key: "#00000001", Masked: true, Connections: 3}, {Key: "caf…", Masked: true, Connections: 2, About: true},
		{Key: "sleeper", Sleeping: true}, {Key: "#abcdef12", Masked: true, Sleeping: true}}
	for limit, listed := range map[int]int{0: 5, 1: 1, 2: 2, 9: 5} {
		got := listGroups(groups, "a", limit)
		if !slices.Equal(got.Groups, all[:listed]) || got.More != 5-listed || got.GroupCount != (core.GroupCount{Connected: 3, Sleeping: 2, Connections: 14}) {
			t.Errorf("listGroups with the limit %d = %+v, want the first %d of %+v, and the counts of all", limit, got, listed, all)
		}
	}
}

func TestLoginListsABoundedNumberOfGroups(t *testing.T) {
	o := options()
	o.Groups = func(context.Context, core.PoolID) (iter.Seq[core.Group], error) {
		return slices.Values(slices.Repeat([]core.Group{{Node: "n2"}}, 250)), nil
	}
	s := New(o)
	token := logIn(t, s, `{"read_only":true}`).Token
	for _, query := range []string{"", "?limit=200"} {
		got := decodeOK[api.NodeGroups](t, withToken(s, token, "GET", "/api/v1/pools/fn/nodes/n2/groups"+query, ""))
		if len(got.Groups) != maxLoginGroups || got.More != 250-maxLoginGroups {
			t.Errorf("with the query %q, a login gets %d groups and %d more, want %d of 250", query, len(got.Groups), got.More, maxLoginGroups)
		}
	}
}

func TestDryRunStartsNoRebalance(t *testing.T) {
	o := options()
	o.Rebalance = func(context.Context, core.PoolID, bool) error {
		t.Error("a dry run has changed the rebalance")
		return nil
	}
	o.PreviewRebalance = func(context.Context, core.PoolID) (*core.RebalancePreview, error) {
		return &core.RebalancePreview{Lines: []string{"No group moves."}}, nil
	}
	s := New(o)
	if got := decodeOK[api.StartedRebalance](t, call(s, "POST", "/api/v1/pools/fn/rebalance/start?dry_run=true", "")); got.Preview == nil {
		t.Errorf("the dry run returns %+v, want a preview", got)
	}
	wantCode(t, call(s, "POST", "/api/v1/pools/fn/rebalance/stop?dry_run=true", ""), api.CodeInvalid)
}

func TestMovesOfSmallGroupsDoNotDisplaceOtherEvents(t *testing.T) {
	e := NewEvents(slog.DiscardHandler)
	start := time.Now()
	log := func(after time.Duration, message string) {
		e.Handle(t.Context(), slog.NewRecord(start.Add(after), slog.LevelInfo, message, 0))
	}
	log(0, "first")
	for range 2 * maxKept {
		log(0, core.GroupMovedMessage)
	}
	log(0, "large group moves to another node")
	log(time.Hour, core.GroupMovedMessage)
	events := e.Latest(maxKept)
	got := fmt.Sprint(len(events), " ", events[len(events)-1].Message)
	if want := fmt.Sprint(maxGroupMoves+3, " first"); got != want {
		t.Errorf("the number of events and the oldest one = %s, want %s", got, want)
	}
}
