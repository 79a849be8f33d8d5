package services

import (
	"context"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/services/supervisor/protocol"
)

// A program that is being stopped may finish its open requests. The supervisor infers them from the kernel's
// timestamps, which miss a request that follows the last response within milliseconds. Behind a pool, the engine knows them.

// quietReports is the number of intervals without an open request after which the reports end.
const quietReports = 5

// reportOpenRequests keeps telling the supervisor that requests wait for a replaced program, until none does.
func (s *Services) reportOpenRequests(ctx context.Context, id core.ServiceID, l *core.LocalNode) {
	var reported mono.Time
	for quiet := 0; quiet < quietReports; quiet++ {
		select {
		case <-ctx.Done():
			return
		case <-time.After(protocol.OpenRequestsEvery):
		}
		if at := l.ReplacedAwaitedAt.Load(); at > max(reported, l.Replaced.Load()) {
			s.Client().NoteOpenRequests(ctx, id) // if that fails, the timestamps still apply
			reported = at
			quiet = 0
		}
	}
}

// resumeReports continues the reports that have ended with the previous watch, because this process keeps its open requests.
func (s *Services) resumeReports(ctx context.Context, reports *sync.WaitGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, l := range s.locals {
		if !l.diverted.IsZero() {
			reports.Go(func() { s.reportOpenRequests(ctx, id, &l.LocalNode) })
		}
	}
}
