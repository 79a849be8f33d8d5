package services

import (
	"maps"
	"slices"

	"roost/internal/core"
	"roost/internal/services/lifecycle"
)

// noteChanged records the services to which next gives a new version. The caller holds s.mu.
func (s *Services) noteChanged(next []core.Service) {
	before := map[core.ServiceID]core.Service{}
	for _, w := range s.wanted {
		before[w.ID] = w
	}
	changed := map[core.ServiceID]bool{}
	for _, w := range next {
		name, _ := serviceOf(w.ID)
		if old, known := before[w.ID]; s.changed[name] || (known && !lifecycle.SameVersion(old, w)) {
			changed[name] = true
		}
	}
	s.changed = changed
}

// TakeChanged returns the services that have got a new version since the last call. The result is nil only
// if there are no services.
func (s *Services) TakeChanged() []core.ServiceID {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.wanted) == 0 {
		return nil
	}
	ids := slices.AppendSeq([]core.ServiceID{}, maps.Keys(s.changed))
	slices.Sort(ids)
	s.changed = nil
	return ids
}
