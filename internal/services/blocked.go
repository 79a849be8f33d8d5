package services

import (
	"context"
	"errors"
	"slices"
	"time"

	"roost"
	"roost/internal/services/supervisor"
)

// A reload is refused if the address of a service is in use. After a start, or when another supervisor takes over, there is nothing to go
// back to. Then only that service is blocked, and the others run.

// blockedPause is between two tries to open the addresses of blocked services.
const blockedPause = 2 * time.Second

func anyService(roost.ServiceID) bool { return true }

// applyExcept applies services, except those whose address cannot be opened and that mayBlock allows to be left out. s.telling is held.
func (s *Services) applyExcept(ctx context.Context, c *supervisor.Client, wanted []roost.Service, given []supervisor.Listener,
	mayBlock func(roost.ServiceID) bool) ([]supervisor.Listener, error) {
	problems := map[roost.ServiceID]supervisor.Status{}
	for wanted = slices.Clone(wanted); ; {
		released, err := c.Apply(ctx, wanted, given)
		if err == nil {
			s.setBlocked(problems)
			return released, nil
		}
		failed, ok := errors.AsType[*supervisor.AddressError](err)
		if !ok || !mayBlock(failed.Service) {
			return nil, err
		}
		i := slices.IndexFunc(wanted, func(w roost.Service) bool { return w.ID == failed.Service })
		if i < 0 || len(wanted[i].Listeners) == 0 {
			return nil, err
		}
		problems[failed.Service] = supervisor.Status{ID: failed.Service, State: "paused", Since: time.Now(), Problem: failed.Text,
			Address: wanted[i].Listeners[0], Port: wanted[i].Port}
		wanted = slices.Delete(wanted, i, i+1)
	}
}

// setBlocked records which services are blocked, and logs the changes.
func (s *Services) setBlocked(problems map[roost.ServiceID]supervisor.Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.blocked {
		if _, still := problems[id]; !still {
			delete(s.states, id)
		}
	}
	s.blocked = map[roost.ServiceID]bool{} // a new map, because Apply reads the old one without the lock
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

// retryBlocked applies the services again while some are blocked, until ctx ends.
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
		s.telling.Lock()
		once, cancel := s.limited(ctx)
		if _, err := s.applyExcept(once, s.Client(), s.configured(), nil, anyService); err == nil { // else watch starts another supervisor
			s.look(once, s.Client())
		}
		cancel()
		s.telling.Unlock()
	}
}
