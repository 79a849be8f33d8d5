package services

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
)

type localNode struct {
	core.LocalNode
	diverted time.Time // the protocol.Status.Diverted from which Replaced was converted
}

// local returns the state that the engine shares for a service of the supervisor. The caller holds s.mu.
func (s *Services) local(id core.ServiceID) *core.LocalNode {
	if s.locals[id] == nil {
		s.locals[id] = &localNode{}
	}
	return &s.locals[id].LocalNode
}

// forgetLocals drops the state of services that cfg lacks and that have stopped. The caller holds s.mu.
func (s *Services) forgetLocals(cfg *core.Config) {
	configured := make(map[core.ServiceID]bool, len(cfg.Services))
	for i := range cfg.Services {
		configured[cfg.Services[i].ID] = true
	}
	maps.DeleteFunc(s.locals, func(id core.ServiceID, _ *localNode) bool {
		service, _ := serviceOf(id)
		_, exists := s.states[id]
		return !configured[service] && !exists
	})
}

func isAwake(status *protocol.Status) bool {
	return status.State == core.ServiceStarting || status.State == core.ServiceRunning
}

func isReady(status *protocol.Status) bool {
	return status.State.Listens()
}

// share passes a service's new status to the engine and the control plane. The caller holds s.mu.
func (s *Services) share(old, status *protocol.Status) {
	l := s.local(status.ID)
	if isReady(status) {
		l.Unaccepted.Store(nil) // the instance may have been added again, and ports are reused
	}
	s.setOwnAddress(status)
	l.Unready.Store(!isReady(status))
	if old.ID == "" || isAwake(old) != isAwake(status) {
		l.Asleep.Store(!isAwake(status))
	}
	if by := s.wokenBy(status); status.Pooled && status.State == core.ServiceStarting && old.WokenBy == "" && by != "" {
		s.logSupervisorMessage(&protocol.Log{Text: string(status.ID) + ": started by a client at " + by})
	}
	var trouble *core.Trouble
	retry := 0.0
	switch {
	case status.Refusing:
		retry = max(1, math.Ceil(status.Retry.Seconds()))
		fallthrough
	case status.Failing:
		trouble = &core.Trouble{Health: core.Unhealthy, Reason: cmp.Or(status.Problem, "the program cannot start")}
	case status.Problem != "" && !isReady(status):
		trouble = &core.Trouble{Health: core.Checking, Reason: status.Problem}
	}
	l.Trouble.Store(trouble)
	l.Retry.Store(int32(retry))
}

// shareHang updates core.LocalNode.Hang for the instances of a service. Stopped instances get it too, because
// the cause may keep them from getting ready; the supervisor starts a spare to find out. The caller holds s.mu.
func (s *Services) shareHang(service core.ServiceID) {
	var hang *core.Trouble
	var instances []core.ServiceID
	anyResponds := false
	for n := 1; ; n++ {
		status, exists := s.states[instanceID(service, n)]
		if !exists {
			break
		}
		instances = append(instances, status.ID)
		if status.Hangs {
			hang = &core.Trouble{Health: core.Unhealthy, Reason: "the service " + status.Problem}
		} else if isReady(&status) {
			anyResponds = true
		}
	}
	if anyResponds {
		hang = nil
	}
	for _, id := range instances {
		s.local(id).Hang.Store(hang)
	}
}

// wokenBy returns the client that woke a service. Behind a pool, the supervisor sees only the engine's
// connection. The caller holds s.mu.
func (s *Services) wokenBy(status *protocol.Status) string {
	if status.Pooled && status.WokenBy != "" {
		return s.local(status.ID).Waker()
	}
	return status.WokenBy
}

// routedHost returns a host for which routes lead to a service, or "". If they have only wildcards, it guesses a name.
func routedHost(cfg *core.Config, id core.ServiceID) (host string, isGuess bool) {
	pools := poolsOf(cfg, id)
	for i := range cfg.Listeners {
		for _, r := range cfg.Listeners[i].Routes {
			if !slices.Contains(pools, r.PoolID) {
				continue
			}
			if at := slices.IndexFunc(r.Match.Hosts, func(h string) bool { return h[0] != '*' }); at >= 0 {
				return r.Match.Hosts[at], false
			} else if host == "" && len(r.Match.Hosts) > 0 {
				host = strings.Replace(r.Match.Hosts[0], "*", "www", 1)
			}
		}
	}
	return host, host != ""
}
