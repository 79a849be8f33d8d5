// Package peerstest runs balancers' peers on loopback, for the tests of features that register a
// topic.
package peerstest

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/peers"
	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/plan/tables/tablecache"
	"roost/internal/testkit/waittest"
)

const keySize = 32

// Balancer starts the peers and the control loop of a balancer, which end with the test. register
// is called before gossip starts.
func Balancer(t *testing.T, id byte, register func(*peers.Peers)) *peers.Peers {
	t.Helper()
	self := core.Member{ID: core.MemberID(rune(id)), Incarnation: core.Incarnation{id}, Roles: core.Balancer}
	tables := &tablecache.Cache{}
	p := peers.New(peers.Options{Config: &core.Config{Gossip: core.Gossip{Listen: "127.0.0.1:0", Keys: []core.Secret{make([]byte, keySize)}}},
		Self: self, Tables: tables, Log: slog.New(slog.NewTextHandler(t.Output(), nil))})
	register(p)
	loop := control.New(control.Options{Snapshot: new(atomic.Pointer[core.Snapshot]), Origin: control.Origin{Self: self}, PublishTopic: p.PublishTopic, SetMissing: p.SetMissing, Keep: tables.Put})
	if err := p.Open(t.Context(), loop); err != nil {
		t.Fatal(err)
	}
	run(t, loop.Run)
	run(t, p.Run)
	return p
}

// Member starts a bare member of gossip, which ends with the test.
func Member(t *testing.T, id byte, o gossip.Options) *gossip.Cluster {
	t.Helper()
	o.Self.ID = core.MemberID(rune(id))
	o.Self.Incarnation = core.Incarnation{id}
	o.Bind = "127.0.0.1:0"
	o.Keys = [][]byte{make([]byte, keySize)}
	c, err := gossip.New(o)
	if err != nil {
		t.Fatal(err)
	}
	run(t, c.Run)
	return c
}

// Join connects p to another member. It waits until gossip is running on both.
func Join(t *testing.T, p *peers.Peers, other *gossip.Cluster) {
	t.Helper()
	waittest.For(t, "the members have joined", func() bool {
		joined, err := p.Join(t.Context(), []string{other.Self().Addr})
		return joined == 1 && err == nil
	})
}

func run(t *testing.T, f func(context.Context) error) {
	var running sync.WaitGroup
	running.Go(func() { f(t.Context()) })
	t.Cleanup(running.Wait)
}
