package services

import (
	"context"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/services/supervisor/protocol"
)

// A program that is being stopped may finish its open requests. The supervisor infers them from the kernel's
// timestamps, which miss a request that follows the last response within milliseconds. Behind a pool, the engine knows them.

// reportOpenRequests keeps telling the supervisor for which replaced programs requests wait, until ctx is done.
func (s *Services) reportOpenRequests(ctx context.Context) {
	ticker := time.NewTicker(protocol.OpenRequestsEvery)
	defer ticker.Stop()
	for {
		now, _ := mono.Read()
		for _, id := range s.awaitedSince(now.Add(-protocol.OpenRequestsEvery)) {
			s.Client().NoteOpenRequests(ctx, id) // if that fails, the timestamps still apply
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// awaitedSince returns the services for whose replaced programs a request has waited after t.
func (s *Services) awaitedSince(t mono.Time) (ids []core.ServiceID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, l := range s.locals {
		if l.ReplacedAwaitedAt.Load() > max(t, l.Replaced.Load()) {
			ids = append(ids, id)
		}
	}
	return ids
}
