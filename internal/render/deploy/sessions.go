package deploy

import (
	"context"
	"maps"
	"net/netip"
	"os"
	"slices"
	"time"

	"roost/internal/core"
)

// HAProxy sends sessions to a draining node, and Roost cannot see them. They count as in use until the pool's remember has passed
// since the node's last use, or since this process first saw the drain.
//
// A use is a connection that two successive samples have found. Health checks and monitors make shorter ones, and would keep the drain
// from ending. Requests on such short connections show only in the statistics of HAProxy's socket.

// sampleEvery is the interval between samples. HAProxy keeps an idle connection for 5 s or more, unless the node closes it.
const sampleEvery = time.Second

type nodeKey struct {
	pool core.PoolID
	node core.NodeID
}

// drain is the state of a draining node that may have sessions in HAProxy. It is immutable.
type drain struct {
	lastUse time.Time
	sockets map[uint64]bool // the inodes of the last sample's connections
}

// after returns the state after a sample that has found some sockets. lastRequest is zero if it is unknown.
func (d drain) after(now time.Time, sockets map[uint64]bool, lastRequest time.Time) drain {
	next := drain{lastUse: d.lastUse, sockets: sockets}
	if lastRequest.After(next.lastUse) {
		next.lastUse = lastRequest
	}
	for inode := range sockets {
		if d.sockets[inode] {
			next.lastUse = now
		}
	}
	return next
}

// watchDrains samples the draining nodes until ctx is done or stop is closed. It runs only beside a file for HAProxy, so that
// other balancers do not wake up for it.
func (f *Files) watchDrains(ctx context.Context, stop <-chan struct{}) {
	f.drains.Store(new(map[nodeKey]drain)) // the samples of an earlier file may be old
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			f.sampleDrains(ctx, time.Now())
		case <-stop:
			return
		case <-ctx.Done():
			return
		}
	}
}

// sampleDrains takes one sample for all drains whose wait is not over. That reads all sockets of the machine.
func (f *Files) sampleDrains(ctx context.Context, now time.Time) {
	drains := map[nodeKey]drain{}
	defer f.drains.Store(&drains)
	programs := slices.DeleteFunc(slices.Clone(*f.targets.Load()), func(t *target) bool { return !t.isHAProxy() })
	cfg := f.o.Config()
	waiting := f.findDrains(ctx, cfg, drains, now)
	if len(waiting) == 0 {
		return
	}
	all := map[netip.AddrPort]bool{}
	for _, addresses := range waiting {
		maps.Copy(all, addresses)
	}
	connections := findConnections(all, programs)
	ages := requestAges(ctx, cfg)
	for key, addresses := range waiting {
		sockets := map[uint64]bool{}
		for inode, peer := range connections {
			if addresses[peer] {
				sockets[inode] = true
			}
		}
		drains[key] = drains[key].after(now, sockets, lastRequest(ages, addresses, now))
	}
}

// findDrains fills drains with the current drains. It returns the addresses of the nodes whose wait is not over.
func (f *Files) findDrains(ctx context.Context, cfg *core.Config, drains map[nodeKey]drain, now time.Time) map[nodeKey]map[netip.AddrPort]bool {
	before := *f.drains.Load()
	waiting := map[nodeKey]map[netip.AddrPort]bool{}
	for _, p := range f.o.Status().Pools {
		targets, remember := f.sessionTargets(cfg, p.ID)
		for i := 0; i < len(p.Nodes) && remember > 0; i++ {
			n := &p.Nodes[i]
			if n.AdminState != core.AdminDraining.String() {
				continue
			}
			key := nodeKey{p.ID, n.ID}
			d, isKnown := before[key]
			if !isKnown || slices.ContainsFunc(targets, func(t *target) bool { return t.mayStartSessions(key) }) {
				d.lastUse = now
			}
			drains[key] = d
			if now.Sub(d.lastUse) < remember+sampleEvery*2 { // two samples may yet find a use from just before the end
				waiting[key] = f.addressesOf(ctx, n)
			}
		}
	}
	return waiting
}

func (t *target) isHAProxy() bool { return t.name == core.HAProxy }

// mayStartSessions reports whether the file in force still gives new sessions to a node.
func (t *target) mayStartSessions(key nodeKey) bool {
	inForce := t.inForce.Load()
	if inForce == nil {
		return true
	}
	n := nodeIn(*inForce, key.pool, key.node)
	return n.ID != "" && core.AdminStateOf(n.Holds) == core.AdminUp
}

// sessionTargets returns the programs that keep a pool's sessions on a draining node, and the pool's remember. That is 0 if there are none.
func (f *Files) sessionTargets(cfg *core.Config, pool core.PoolID) (targets []*target, remember time.Duration) {
	i := slices.IndexFunc(cfg.Pools, func(p core.Pool) bool { return p.ID == pool })
	if i < 0 || cfg.Pools[i].Settings.Keeps != core.KeepsSessions {
		return nil, 0
	}
	for _, t := range *f.targets.Load() {
		if t.isHAProxy() && t.serves(cfg, pool) {
			targets = append(targets, t)
			remember = cfg.Pools[i].Settings.Remember
		}
	}
	return targets, remember
}

// sessionsAt returns the wait for the sessions of a node that the file has as draining, or nil if it is over.
func (f *Files) sessionsAt(cfg *core.Config, key nodeKey, now time.Time) *core.ProxySessions {
	_, remember := f.sessionTargets(cfg, key.pool)
	d, isKnown := (*f.drains.Load())[key]
	if !isKnown {
		d.lastUse = now
	}
	left := remember - now.Sub(d.lastUse)
	if remember <= 0 || left <= 0 {
		return nil
	}
	return &core.ProxySessions{RememberSeconds: remember.Seconds(), SecondsLeft: left.Seconds()}
}

// requestAges returns the time since HAProxy's last request to each server. It is empty without a working socket.
func requestAges(ctx context.Context, cfg *core.Config) map[netip.AddrPort]time.Duration {
	i := slices.IndexFunc(cfg.Render, func(r core.Render) bool { return r.Name == core.HAProxy && r.Socket != "" })
	if i < 0 {
		return nil
	}
	return newProgram(cfg.Render[i], os.Geteuid() == 0).requestAges(ctx)
}

// lastRequest returns when HAProxy last sent a request to one of some addresses, or zero.
func lastRequest(ages map[netip.AddrPort]time.Duration, to map[netip.AddrPort]bool, now time.Time) (last time.Time) {
	for address := range to {
		if age, ok := ages[address]; ok && now.Add(-age).After(last) {
			last = now.Add(-age)
		}
	}
	return last
}
