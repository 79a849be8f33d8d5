package services

import (
	"slices"
	"testing"

	"roost/internal/core"
	"roost/internal/core/mono"
)

func TestOnlyProgramsThatRequestsStillAwaitAreReported(t *testing.T) {
	s := Services{locals: map[core.ServiceID]*localNode{}}
	for id, at := range map[core.ServiceID]struct{ replaced, awaited mono.Time }{
		"running":        {},
		"unused":         {replaced: 10},
		"finished":       {replaced: 10, awaited: 90},
		"awaited":        {replaced: 10, awaited: 110},
		"replaced again": {replaced: 120, awaited: 110},
	} {
		s.local(id).Replaced.Store(at.replaced)
		s.local(id).ReplacedAwaitedAt.Store(at.awaited)
	}
	if got, want := s.awaitedSince(100), []core.ServiceID{"awaited"}; !slices.Equal(got, want) {
		t.Errorf("awaitedSince(100) = %v, want %v", got, want)
	}
}
