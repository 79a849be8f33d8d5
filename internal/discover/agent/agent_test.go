package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/messages"
	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/testkit/waittest"
)

// A balancer in the same gossip cluster receives the agent's messages.
func TestNodesAreAnnouncedThenDrainedThenRemoved(t *testing.T) {
	key := bytes.Repeat([]byte{7}, 32)
	received := make(chan any, 16)
	runCtx, stopBalancer := context.WithCancel(t.Context())
	balancer, err := gossip.New(gossip.Options{Self: core.Member{ID: "lb", Incarnation: core.Incarnation{1}, Roles: core.Balancer}, Cluster: "test",
		Bind: "127.0.0.1:0", Keys: [][]byte{key}, OnTopic: func(_ core.Member, topic string, body []byte) {
			if msg, err := messages.Decode(topic, body); err == nil && msg != nil {
				received <- msg
			}
		}})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 2)
	go func() { ended <- balancer.Run(runCtx) }()

	ctx, stop := context.WithCancel(t.Context())
	node := core.Node{ID: "n", Addr: "127.0.0.1:80", Weight: core.WeightOne, Ports: map[string]uint16{"mqtt": 1883}}
	go func() {
		ended <- Run(ctx, Options{Cluster: "test", Pool: "fn", Nodes: []core.Node{node}, Drain: time.Second, Log: slog.New(slog.DiscardHandler),
			Memory: func() (float64, error) { return 0.5, nil },
			Gossip: core.Gossip{Member: "ag", Listen: "127.0.0.1:0", Join: []string{balancer.Self().Addr}, Keys: []core.Secret{key}}})
	}()
	lists := func(drained bool) func(any) bool {
		return func(msg any) bool {
			l, ok := msg.(control.Lists)
			return ok && len(l.Listings) == 1 && l.Listings[0].Pool == "fn" && l.Listings[0].Source == core.Source{Kind: "agent", From: "ag"} &&
				len(l.Listings[0].Nodes) == 1 && l.Listings[0].Nodes[0].Ports["mqtt"] == 1883 &&
				l.Listings[0].Nodes[0].Addr == node.Addr && (core.AdminStateOf(l.Listings[0].Nodes[0].Holds) == core.AdminDraining) == drained
		}
	}
	listed := false
	reported := false
	waittest.Receive(t, "the node's listing and its memory report", received, func(msg any) bool {
		r, _ := msg.([]core.MemoryReport)
		listed = listed || lists(false)(msg)
		reported = reported || (len(r) == 1 && r[0] == core.MemoryReport{Pool: "fn", Node: "n", Used: 0.5})
		return listed && reported
	})
	stop()
	drains, leaves := false, false // in any order
	waittest.Receive(t, "the drained listing and the agent's leave message", received, func(msg any) bool {
		drains = drains || lists(true)(msg)
		leaves = leaves || msg == any(control.State{Leaving: true})
		return drains && leaves
	})
	if err := <-ended; err != nil {
		t.Errorf("the agent's Run = %v, want nil", err)
	}
	stopBalancer()
	if err := <-ended; err != nil {
		t.Errorf("the balancer's Run = %v, want nil", err)
	}
}

func TestJoinWaitsForTheNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		tries := 0
		try := func() (*gossip.Cluster, error) {
			if tries++; tries < 5 {
				return nil, fmt.Errorf("open: %w", gossip.ErrNoAddress)
			}
			return nil, errors.ErrUnsupported
		}
		if _, err := joinCluster(t.Context(), slog.New(slog.NewTextHandler(&log, nil)), try); err != errors.ErrUnsupported || tries != 5 || strings.Count(log.String(), "\n") != 1 {
			t.Errorf("joinCluster = %v after %d tries, want ErrUnsupported after 5, and one line in the log:\n%s", err, tries, &log)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		tries = 0
		if _, err := joinCluster(ctx, slog.New(slog.DiscardHandler), try); err != nil || tries != 1 {
			t.Errorf("joinCluster with a canceled context = %v after %d tries, want nil after 1", err, tries)
		}
	})
}
