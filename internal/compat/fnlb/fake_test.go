package fnlb

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
)

// table is an in-memory Table. If fault is set, every call returns it.
type table struct {
	mu    sync.Mutex
	rows  []string
	fault error
}

func (t *table) List(context.Context) ([]string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.rows), t.fault
}

func (t *table) Add(_ context.Context, a string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.fault == nil && !slices.Contains(t.rows, a) {
		t.rows = append(t.rows, a)
	}
	return t.fault
}

func (t *table) Remove(_ context.Context, a string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.fault == nil {
		t.rows = slices.DeleteFunc(t.rows, func(r string) bool { return r == a })
	}
	return t.fault
}

// balancer is a fake balancer for an LB. It reports fixed health verdicts, and records the listings that it receives.
type balancer struct {
	table    table
	mu       sync.Mutex
	listed   []core.Listing
	verdicts map[core.NodeID]core.Health
}

func (b *balancer) lb(t *testing.T) *LB {
	t.Helper()
	return New(Options{Table: &b.table, Every: 3 * time.Second, Node: node, Status: b.status, Log: slog.New(slog.DiscardHandler),
		Listed: func(_ context.Context, l core.Listing) error {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.listed = append(b.listed, l)
			return nil
		}})
}

func (b *balancer) last(t *testing.T) []core.NodeID {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.listed) == 0 {
		t.Fatal("the balancer received no listing")
	}
	ids := []core.NodeID{}
	for _, n := range b.listed[len(b.listed)-1].Nodes {
		ids = append(ids, n.ID)
	}
	return ids
}

func (b *balancer) status() core.Status {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := core.PoolStatus{ID: Pool}
	for id, v := range b.verdicts {
		p.Nodes = append(p.Nodes, core.NodeStatus{ID: id, Health: v.String()})
	}
	return core.Status{Pools: []core.PoolStatus{{ID: ownPool, Nodes: []core.NodeStatus{{ID: "self", Health: "healthy"}}}, p}}
}

// node parses an address, which must be host:port.
func node(address string) (core.Node, error) {
	if _, _, err := net.SplitHostPort(address); err != nil {
		return core.Node{}, fmt.Errorf("read node %q: %w", address, err)
	}
	return core.Node{ID: core.NodeID(address), Addr: address, Weight: core.WeightOne}, nil
}

var errTable = errors.New("database is locked")
