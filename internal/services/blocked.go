package services

import (
	"context"
	"errors"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
)

// A reload is rejected if the address of a service is in use. At startup, or when a new supervisor
// takes over, there is no previous state to fall back to. In those cases only the affected service
// is blocked, and the others run.

// blockedPause is the interval between attempts to open the addresses of blocked services.
const blockedPause = 2 * time.Second

func anyService(core.ServiceID) bool { return true }

// applyExcept applies the wanted services. It leaves out a service whose address cannot be opened
// if mayBlock returns true for it. The caller holds s.telling.
func (s *Services) applyExcept(ctx context.Context, c *protocol.Client, wanted []core.Service, given []protocol.Listener,
	mayBlock func(core.ServiceID) bool) ([]protocol.Listener, error) {
	problems := map[core.ServiceID]protocol.Status{}
	for wanted = slices.Clone(wanted); ; {
		released, err := c.Apply(ctx, wanted, given)
		if err == nil {
			s.setBlocked(problems)
			return released, nil
		}
		failed, ok := errors.AsType[*protocol.AddressError](err)
		if !ok || !mayBlock(failed.Service) {
			return nil, err
		}
		i := slices.IndexFunc(wanted, func(w core.Service) bool { return w.ID == failed.Service })
		if i < 0 || len(wanted[i].Listeners) == 0 {
			return nil, err
		}
		problems[failed.Service] = protocol.Status{ID: failed.Service, State: "paused", Since: time.Now(), Problem: failed.Text,
			Address: wanted[i].Listeners[0], Port: wanted[i].Port}
		wanted = slices.Delete(wanted, i, i+1)
	}
}

// setBlocked records which services are blocked, and logs the changes.
func (s *Services) setBlocked(problems map[core.ServiceID]protocol.Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.blocked {
		if _, still := problems[id]; !still {
			delete(s.states, id)
		}
	}
	s.blocked = map[core.ServiceID]bool{} // a new map, because Apply reads the old one without the lock
	for id, status := range problems {
		s.blocked[id] = true
		if s.states[id].Problem != status.Problem {
			s.states[id] = status
			s.o.Log.Error("cannot open the address of a service; retrying", "service", string(id), "error", status.Problem)
		}
	}
	if len(problems) > 0 {
		select {
		case s.blocking <- struct{}{}:
		default:
		}
	}
}

// retryBlocked reapplies the services as long as any are blocked, until ctx is done.
func (s *Services) retryBlocked(ctx context.Context) {
	for {
		select {
		case <-s.blocking:
		case <-ctx.Done():
			return
		}
		select {
		case <-time.After(blockedPause):
		case <-ctx.Done():
			return
		}
		s.updateMu.Lock()
		once, cancel := s.withTimeout(ctx)
		if _, err := s.applyExcept(once, s.Client(), s.configured(), nil, anyService); err == nil { // on error, watch starts a new supervisor
			s.look(once, s.Client())
		}
		cancel()
		s.updateMu.Unlock()
	}
}
