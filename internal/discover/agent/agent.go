// Package agent is a member of the cluster that takes no traffic: it announces the services and nodes of its machine. It probes the
// services, and starts those that have a command.
//
// Guarantee: balancers know them for as long as the agent runs, and ten minutes longer when it falls silent without a goodbye. What
// leaves is drained first. A file with a mistake changes nothing, and hides no other file.
//
// Trap: an agent that is heard proves nothing of its nodes, so balancers probe them too.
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

	"roost"
	"roost/internal/cluster/gossip"
	"roost/internal/config"
	"roost/internal/plan/control"
	"roost/internal/plan/probe"
	"roost/internal/plan/wire"
)

// Options say what an agent speaks for, and to whom.
type Options struct {
	Cluster  string
	Gossip   roost.Gossip
	Pool     roost.PoolID
	Nodes    []roost.Node
	Memory   Gauge // of Nodes; nil: not told
	Services []config.AgentService
	Files    []string      // of more services, or directories of such files
	State    string        // directory; "": nothing is kept
	Drain    time.Duration // how long nodes get nothing new before they go, so that their requests can end
	Version  string
	Log      *slog.Logger
	Lighten  func() // gives back memory that was needed for a moment; nil: it stays
}

// Run announces until ctx ends, and then has everything drained.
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
	defer programs.end() // after the goodbye

	running, stop := context.WithCancel(context.Background())
	defer stop()
	var parts sync.WaitGroup
	var gossipErr error
	parts.Go(func() { gossipErr = cluster.Run(running); stop() })
	files := make(chan reading)
	parts.Go(func() { watchFiles(running, &o, files) })
	self, _ := netip.ParseAddrPort(cluster.Self().Addr) // gossip tells others only IP addresses
	a := &announcer{o: &o, host: self.Addr(), local: local, programs: programs, check: probe.New(probe.Options{Version: o.Version}).Check}
	a.tell = func(say control.Announcements) error {
		var up []roost.ServiceID
		for _, s := range say.Services {
			if s.Down == "" && s.Mistake == "" && s.Draining == 0 {
				up = append(up, s.Service)
			}
		}
		replace(outcomes.announced, up)
		return cluster.Tell(wire.Encode(say))
	}
	outcomes.ask = func(ctx context.Context, balancer roost.MemberID) ([]byte, error) {
		return cluster.Ask(ctx, balancer, wire.Question{Announced: true}.Encode())
	}
	parts.Go(func() { outcomes.run(running) })
	parts.Go(func() { a.run(running, files, ctx.Done()) })
	parts.Go(func() {
		reportMemory(running, &o, func(r []roost.MemoryReport) error { return cluster.Tell(wire.Encode(r)) })
	})

	err = speakForNodes(running, cluster, &o, ctx.Done())
	stop()
	parts.Wait()
	return errors.Join(err, gossipErr)
}

// speakForNodes lists the nodes. It returns when they are drained after leave, or when ctx ends.
func speakForNodes(ctx context.Context, cluster *gossip.Cluster, o *Options, leave <-chan struct{}) error {
	if err := listNodes(cluster, o, nil); err != nil {
		return err
	}
	if len(o.Nodes) > 0 {
		o.Log.Info("speaking for nodes", "pool", string(o.Pool), "nodes", len(o.Nodes), "addr", cluster.Self().Addr)
	}
	select {
	case <-ctx.Done():
		return nil
	case <-leave:
	}
	o.Log.Info("the nodes are drained before the agent ends", "deadline", o.Drain)
	now := uint64(time.Now().UnixNano())
	err := listNodes(cluster, o, []roost.Hold{{Kind: roost.Draining, Cause: "agent", Since: roost.Stamp{Wall: now, By: o.Gossip.Member}}})
	err = errors.Join(err, cluster.Tell(wire.Encode(control.State{Leaving: true}))) // balancers forget its nodes when it ends. Said only then, it could be lost
	select {
	case <-ctx.Done():
	case <-time.After(o.Drain):
	}
	return err
}

// listNodes tells all balancers of the nodes, with the holds that keep them out. It also says that there are none: the process before
// may have had some.
func listNodes(cluster *gossip.Cluster, o *Options, holds []roost.Hold) error {
	var lists control.Lists
	if nodes := slices.Clone(o.Nodes); len(nodes) > 0 {
		for i := range nodes {
			nodes[i].Holds = holds
		}
		lists.Listings = []roost.Listing{{Source: roost.Source{Kind: "agent", From: o.Gossip.Member}, Pool: o.Pool, Nodes: nodes}}
	}
	return cluster.Tell(wire.Encode(lists))
}
