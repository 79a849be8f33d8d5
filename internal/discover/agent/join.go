package agent

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net/netip"
	"time"

	"roost"
	"roost/internal/cluster/gossip"
	"roost/internal/cluster/seeds"
)

// join makes the agent a member, which looks for the others once it runs. The cluster is nil when ctx ended before.
// local is valid behind NAT, where the advertised address is not this machine's own.
func join(ctx context.Context, o *Options, members func([]roost.Member)) (_ *gossip.Cluster, local netip.Addr, _ error) {
	g := &o.Gossip
	member := gossip.Options{Self: roost.Member{ID: g.Member, Roles: roost.Agent, Version: o.Version}, Cluster: o.Cluster,
		Bind: g.Listen, Advertise: g.Advertise, Others: g.Join, Seeds: func(context.Context) []string { return g.Join }, Log: o.Log}
	rand.Read(member.Self.Incarnation[:]) // never fails: crypto/rand ends the process instead
	for _, k := range g.Keys {
		member.Keys = append(member.Keys, k)
	}
	joined := false
	member.Members = func(all []roost.Member) {
		members(all)
		if !joined && len(all) > 1 && o.Lighten != nil {
			joined = true
			o.Lighten() // only now the start is over
		}
	}
	seeds.Attach(&member, g.Seeds, o.State).AfterBucket = o.Lighten // HTTPS brings megabytes of the program into memory
	cluster, err := joinCluster(ctx, o.Log, func() (*gossip.Cluster, error) { return gossip.New(member) })
	return cluster, gossip.BehindNAT(&member), err
}

// joinRetry is how long to wait before looking for an address again.
const joinRetry = time.Second

// joinCluster calls join until this machine has an address at which balancers reach it: at a boot the network may come up later.
// The cluster is nil when ctx ended before.
func joinCluster(ctx context.Context, log *slog.Logger, join func() (*gossip.Cluster, error)) (*gossip.Cluster, error) {
	for logged := false; ; logged = true {
		cluster, err := join()
		if !errors.Is(err, gossip.ErrNoAddress) {
			return cluster, err
		}
		if !logged {
			log.Error("no balancer hears this agent yet", "error", err)
		}
		select {
		case <-time.After(joinRetry):
		case <-ctx.Done():
			return nil, nil
		}
	}
}
