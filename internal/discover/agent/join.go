package agent

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net/netip"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/messages"
	"roost/internal/cluster/seeds"
	"roost/internal/core"
)

// join creates the agent's gossip member, which searches for peers once it runs. It returns a nil
// cluster if ctx is done first. local is set only behind NAT, where the advertised address is not
// this machine's own.
func join(ctx context.Context, o *Options, members func([]core.Member)) (_ *gossip.Cluster, local netip.Addr, _ error) {
	g := &o.Gossip
	member := gossip.Options{Self: core.Member{ID: g.Member, Roles: core.Agent, Version: o.Version}, Cluster: o.Cluster,
		Bind: g.Listen, Advertise: g.Advertise, Others: g.Join, Seeds: func(context.Context) []string { return g.Join }, Log: o.Log}
	rand.Read(member.Self.Incarnation[:]) // never fails: crypto/rand crashes the process instead
	for _, k := range g.Keys {
		member.Keys = append(member.Keys, k)
	}
	joined := false
	member.Members = func(all []core.Member) {
		members(all)
		if !joined && len(all) > 1 && o.ReleaseMemory != nil {
			joined = true
			o.ReleaseMemory() // startup is now complete
		}
	}
	var cluster *gossip.Cluster
	member.OnTopic = func(from core.Member, topic string, body []byte) {
		if messages.IsLeaving(topic, body) {
			cluster.Retire(from.Incarnation)
		}
	}
	// HTTPS pages in megabytes of the binary.
	seeds.Attach(&member, g.Seeds, o.State).AfterBucket = o.ReleaseMemory
	cluster, err := joinCluster(ctx, o.Log, func() (*gossip.Cluster, error) { return gossip.New(member) })
	return cluster, gossip.BehindNAT(&member), err
}

// joinRetry is the interval between attempts to find an address to advertise.
const joinRetry = time.Second

// joinCluster retries join until this machine has an address that balancers can reach, since the
// network may come up late at boot. It returns a nil cluster if ctx is done first.
func joinCluster(ctx context.Context, log *slog.Logger, join func() (*gossip.Cluster, error)) (*gossip.Cluster, error) {
	for logged := false; ; logged = true {
		cluster, err := join()
		if !errors.Is(err, gossip.ErrNoAddress) {
			return cluster, err
		}
		if !logged {
			log.Error("agent has not reached any balancer yet", "error", err)
		}
		select {
		case <-time.After(joinRetry):
		case <-ctx.Done():
			return nil, nil
		}
	}
}
