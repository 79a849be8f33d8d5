package services

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/services/supervisor/protocol"
)

// instanceMark separates the service name from the number in an instance's ID. It is valid in file
// names, but not in names in the configuration.
//
// Each instance of a service that a pool uses is a separate service in the supervisor, with its own
// listener, so that it keeps its keys and sleeps when they are idle. They form a group for deployments.
const instanceMark = "@"

// instanceID returns the supervisor's ID for an instance. Instances are numbered from 1.
func instanceID(id core.ServiceID, instance int) core.ServiceID {
	return id + instanceMark + core.ServiceID(strconv.Itoa(instance))
}

// serviceOf splits id into the configured service and the instance number, which is "" unless a
// pool uses the service.
func serviceOf(id core.ServiceID) (service core.ServiceID, instance string) {
	name, instance, _ := strings.Cut(string(id), instanceMark)
	return core.ServiceID(name), instance
}

// supervised returns the services as the supervisor runs them.
func supervised(cfg *core.Config) (all []core.Service) {
	instances := map[core.ServiceID][]core.ServiceID{}
	for _, s := range cfg.Services {
		if s.Max > 1 {
			s.Group = s.ID
		}
		if !slices.ContainsFunc(cfg.Pools, func(p core.Pool) bool { return p.Service == s.ID }) {
			all = append(all, s)
			instances[s.ID] = []core.ServiceID{s.ID}
			continue
		}
		s.Ready.Host, s.Ready.HostIsGuess = routedHost(cfg, s.ID)
		s.GetsRawTCP = getsRawTCP(cfg, s.ID)
		s.OwnsKeys = slices.ContainsFunc(cfg.Pools, func(p core.Pool) bool { return p.Service == s.ID && p.Intent.Policy.Owner != core.Shared })
		for i := 1; i <= s.Max; i++ {
			one := s
			one.ID = instanceID(s.ID, i)
			one.Min = 0
			one.Max = 1
			one.Listeners = nil
			if i <= s.Min {
				one.Min = 1
			}
			all = append(all, one)
			instances[s.ID] = append(instances[s.ID], one.ID)
		}
	}
	for i := range all {
		var ids []core.ServiceID
		for _, name := range all[i].DependsOn {
			ids = append(ids, instances[name]...)
		}
		all[i].DependsOn = ids
	}
	return all
}

func poolsOf(cfg *core.Config, id core.ServiceID) (pools []core.PoolID) {
	for i := range cfg.Pools {
		if cfg.Pools[i].Service == id {
			pools = append(pools, cfg.Pools[i].ID)
		}
	}
	return pools
}

func getsRawTCP(cfg *core.Config, id core.ServiceID) bool {
	pools := poolsOf(cfg, id)
	leadsThere := func(r *core.Route) bool { return slices.Contains(pools, r.PoolID) }
	return slices.ContainsFunc(cfg.Listeners, func(l core.Listener) bool {
		return l.Settings.Protocol == core.ServesTCP && slices.ContainsFunc(l.Routes, leadsThere)
	})
}

// noteDiverted makes the engine give up its connections to a program that is being stopped. Call it once
// new connections reach the next program.
func (s *Services) noteDiverted(status *protocol.Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.locals[status.ID]
	if l == nil || status.Diverted.IsZero() || status.Diverted.Equal(l.diverted) {
		return
	}
	l.diverted = status.Diverted
	now, offset := mono.Read()
	l.Replaced.Store(min(offset.FromUnixNano(status.Diverted.UnixNano()), now))
}

// Nodes returns a listing of service instances for each pool in cfg that uses a local service. It
// returns an empty listing for a pool that used a service in the previous configuration, was, but
// no longer does.
//
// Instances are reached over loopback, so only this balancer can use them. Package config rejects
// such pools in a cluster.
func (s *Services) Nodes(was, cfg *core.Config) (all []core.Listing) {
	s.mu.Lock()
	defer s.mu.Unlock()
	hadService := map[core.PoolID]bool{}
	for i := range was.Pools {
		if p := &was.Pools[i]; p.Service != "" {
			hadService[p.ID] = true
		}
	}
	for i := range cfg.Pools {
		p := &cfg.Pools[i]
		if p.Service == "" && !hadService[p.ID] {
			continue
		}
		l := core.Listing{Source: core.Source{Kind: "service"}, Pool: p.ID}
		if at := slices.IndexFunc(cfg.Services, func(s core.Service) bool { return s.ID == p.Service }); at >= 0 {
			service := &cfg.Services[at]
			for i := 1; i <= service.Max; i++ {
				address := s.states[instanceID(service.ID, i)].Address
				if address == "" { // not listening yet, but list the node anyway so that it keeps its keys
					address = fmt.Sprintf("unix:/%s", service.Node(i))
				}
				l.Nodes = append(l.Nodes, core.Node{ID: service.Node(i), Addr: address, Weight: core.WeightOne, Sleeps: true, Local: s.local(instanceID(service.ID, i))})
			}
		}
		all = append(all, l)
	}
	return all
}
