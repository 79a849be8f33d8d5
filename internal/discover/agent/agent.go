// Package agent implements a cluster member that carries no traffic and announces its machine's
// services and nodes to the balancers. It checks the health of the services, and starts those that
// have a command.
//
// Balancers keep the services and nodes while the agent runs, and for ten more minutes if it
// becomes unreachable without leaving the cluster. Services and nodes are drained before they are
// removed. An invalid file changes nothing and does not affect other files.
//
// A reachable agent does not imply reachable nodes, so balancers run their own health checks too.
package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/messages"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/machine/systemd"
	"roost/internal/plan/control"
	"roost/internal/plan/health/probe"
)

// Options configures an agent: the cluster to join, and the nodes and services to announce.
type Options struct {
	Cluster       string
	Gossip        core.Gossip
	Pool          core.PoolID
	Nodes         []core.Node
	Memory        Gauge // memory usage of Nodes; nil if it is not reported
	Services      []config.AgentService
	Files         []string      // files with more services, or directories of such files
	State         string        // state directory; "" to keep no state
	Drain         time.Duration // how long nodes are drained before removal, so that requests can finish
	Version       string
	Log           *slog.Logger
	ReleaseMemory func() // returns temporarily used memory to the OS; may be nil
}

// Run announces the services and nodes until ctx is done, and then drains them.
func Run(ctx context.Context, o Options) error {
	outcomes := newOutcomes(o.Log)
	cluster, local, err := join(ctx, &o, outcomes.setMembers)
	switch {
	case err != nil:
		return fmt.Errorf("agent: %w", err)
	case cluster == nil:
		return nil
	}
	programs := newPrograms(&o)
	defer programs.end() // runs after the agent has left the cluster

	running, stop := context.WithCancel(context.Background())
	defer stop()
	var parts sync.WaitGroup
	var gossipErr error
	parts.Go(func() { gossipErr = cluster.Run(running); stop() })
	files := make(chan reading)
	parts.Go(func() { watchFiles(running, &o, files) })
	self, _ := netip.ParseAddrPort(cluster.Self().Addr) // gossip advertises only IP addresses
	a := &announcer{o: &o, host: self.Addr(), local: local, programs: programs, check: probe.New(probe.Options{Version: o.Version}).Check}
	a.publish = func(message control.Announcements) error {
		var up []core.ServiceID
		for _, s := range message.Services {
			if s.Down == "" && s.FileError == "" && s.Draining == 0 {
				up = append(up, s.Service)
			}
		}
		replace(outcomes.announced, up)
		return cluster.PublishTopic(messages.Encode(message))
	}
	outcomes.ask = func(ctx context.Context, balancer core.MemberID) ([]byte, error) {
		return cluster.Call(ctx, balancer, messages.Question{Announced: true}.Encode())
	}
	parts.Go(func() { outcomes.run(running) })
	parts.Go(func() { a.run(running, files, ctx.Done()) })
	parts.Go(func() {
		reportMemory(running, &o, func(r []core.MemoryReport) error { return cluster.PublishTopic(messages.Encode(r)) })
	})

	err = announceNodes(running, cluster, &o, ctx.Done())
	stop()
	parts.Wait()
	return errors.Join(err, gossipErr)
}

// exitTime is the time that systemd is asked to allow for leaving the cluster after the drain.
const exitTime = 30 * time.Second

// announceNodes announces the nodes. Once leave is closed, it drains them and returns. It also
// returns when ctx is done.
func announceNodes(ctx context.Context, cluster *gossip.Cluster, o *Options, leave <-chan struct{}) error {
	if err := listNodes(cluster, o, nil); err != nil {
		return err
	}
	if len(o.Nodes) > 0 {
		o.Log.Info("announcing nodes", "pool", string(o.Pool), "nodes", len(o.Nodes), "addr", cluster.Self().Addr)
	}
	select {
	case <-ctx.Done():
		return nil
	case <-leave:
	}
	o.Log.Info("draining nodes before the agent exits", "deadline", o.Drain)
	systemd.ExtendTimeout(o.Drain + exitTime) // if that fails, the unit's own limit applies
	now := uint64(time.Now().UnixNano())
	err := listNodes(cluster, o, []core.Hold{{Kind: core.Draining, Cause: core.CauseAgent, Since: core.Stamp{Wall: now, By: o.Gossip.Member}}})
	// Leaving makes balancers drop the nodes when the agent exits. Send it now, because a message
	// sent at exit could be lost.
	err = errors.Join(err, cluster.PublishTopic(messages.Encode(control.State{Leaving: true})))
	select {
	case <-ctx.Done():
	case <-time.After(o.Drain):
	}
	return err
}

// listNodes sends the nodes, with the given holds, to all balancers. It sends an empty list too,
// because the previous process may have had nodes.
func listNodes(cluster *gossip.Cluster, o *Options, holds []core.Hold) error {
	var lists control.Lists
	if nodes := slices.Clone(o.Nodes); len(nodes) > 0 {
		for i := range nodes {
			nodes[i].Holds = holds
		}
		lists.Listings = []core.Listing{{Source: core.Source{Kind: "agent", From: o.Gossip.Member}, Pool: o.Pool, Nodes: nodes}}
	}
	return cluster.PublishTopic(messages.Encode(lists))
}
