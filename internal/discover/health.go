package discover

import (
	"context"
	"time"

	"roost/internal/core"
)

// healthUser is a Source whose answers depend on which nodes are unhealthy.
type healthUser interface {
	// SetUnhealthy receives the addresses of the pool's unhealthy nodes. It must not block or
	// modify the map.
	SetUnhealthy(addresses map[string]bool)
}

// healthGap is the window over which health changes are batched.
const healthGap = 500 * time.Millisecond

// HealthMayHaveChanged makes FollowHealth recheck the pools. It does not block.
func (s *Sources) HealthMayHaveChanged() {
	select {
	case s.healthChanged <- struct{}{}:
	default:
	}
}

// FollowHealth passes the health of nodes to the sources that use it, until ctx is done.
func (s *Sources) FollowHealth(ctx context.Context) error {
	for {
		select {
		case <-s.healthChanged:
		case <-ctx.Done():
			return nil
		}
		select {
		case <-time.After(healthGap):
		case <-ctx.Done():
			return nil
		}
		users := s.healthUsers()
		if len(users) == 0 {
			continue
		}
		for _, pool := range s.o.Pools() {
			unhealthy := map[string]bool{}
			for i := range pool.Nodes {
				if n := &pool.Nodes[i]; n.Health == core.Unhealthy.String() {
					unhealthy[n.Address] = true
				}
			}
			for _, user := range users[pool.ID] {
				user.SetUnhealthy(unhealthy)
			}
		}
	}
}

func (s *Sources) healthUsers() map[core.PoolID][]healthUser {
	s.mu.Lock()
	defer s.mu.Unlock()
	users := map[core.PoolID][]healthUser{}
	for _, f := range s.followers {
		f.mu.Lock()
		if f.health != nil {
			users[f.pool] = append(users[f.pool], f.health)
		}
		f.mu.Unlock()
	}
	return users
}
