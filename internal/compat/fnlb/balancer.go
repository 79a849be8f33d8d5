package fnlb

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/discover/nodelist"
)

// Table stores node addresses and is shared with other balancers.
type Table interface {
	List(ctx context.Context) ([]string, error)
	Add(ctx context.Context, address string) error // adding an existing address is not an error
	Remove(ctx context.Context, address string) error
}

// Options configures an LB.
type Options struct {
	Table Table
	Every time.Duration // interval between polls of the table
	// Node parses and validates a node address.
	Node func(address string) (core.Node, error)
	// Listed passes the table's current nodes to the balancer.
	Listed func(context.Context, core.Listing) error
	Status func() core.Status // returns the balancer's status
	Log    *slog.Logger
}

// LB presents a balancer's nodes and statistics in fnlb's terms.
type LB struct {
	opts  Options
	stats stats

	mu    sync.Mutex // serializes reads of the table
	guard nodelist.Guard
	rows  atomic.Pointer[[]string] // the table's rows, as last read
	fault string                   // last error reading the table; logged when it changes
}

// New returns an LB. Begin and Run read its Table.
func New(o Options) *LB {
	l := &LB{opts: o}
	l.rows.Store(new([]string))
	return l
}

// tableTimeout is the timeout for one table query, in case the database hangs.
const tableTimeout = 10 * time.Second

// Begin adds nodes to the table, as fnlb does at startup, and returns all nodes that the table then
// lists.
func (l *LB) Begin(ctx context.Context, nodes []string) (core.Listing, error) {
	for _, n := range nodes {
		if _, err := l.opts.Node(n); err != nil {
			return core.Listing{}, fmt.Errorf("-nodes: %w", err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, tableTimeout)
	defer cancel()
	for _, n := range nodes {
		if err := l.opts.Table.Add(ctx, n); err != nil {
			return core.Listing{}, err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	rows, err := l.opts.Table.List(ctx)
	if err != nil {
		return core.Listing{}, err
	}
	l.guard = nodelist.Guard{Accepted: rows}
	return l.listing(rows), nil
}

// Run polls the table and gathers statistics until ctx is done.
func (l *LB) Run(ctx context.Context) error {
	look := time.NewTicker(l.opts.Every)
	defer look.Stop()
	gather := time.NewTicker(gatherEvery)
	defer gather.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-gather.C:
			l.stats.gather(now)
		case now := <-look.C:
			// The table may be slow; samples queue in their ring buffer meanwhile.
			if err := l.refresh(ctx, now, false); err != nil && ctx.Err() == nil {
				l.logFault(err.Error())
			} else {
				l.logFault("")
			}
		}
	}
}

// refresh reads the table and passes its nodes to the balancer. asked means that the table was just
// changed through this API.
func (l *LB) refresh(ctx context.Context, now time.Time, asked bool) error {
	ctx, cancel := context.WithTimeout(ctx, tableTimeout)
	defer cancel()
	l.mu.Lock()
	defer l.mu.Unlock()
	rows, err := l.opts.Table.List(ctx)
	if err != nil {
		return fmt.Errorf("read the table of nodes: %w", err)
	}
	if !l.guard.Accept(now, rows, asked) {
		l.opts.Log.Warn("the table of nodes lost more than half of its nodes; waiting for the next poll to confirm", "before", len(l.guard.Accepted), "now", len(rows))
		return nil
	}
	if err := l.opts.Listed(ctx, l.listing(rows)); err != nil {
		return fmt.Errorf("update the balancer's nodes: %w", err)
	}
	return nil
}

// listing converts rows to nodes. A row with an invalid address is kept and always shown as
// offline, as in fnlb. l.mu must be held.
func (l *LB) listing(rows []string) core.Listing {
	kept := slices.Clone(rows)
	l.rows.Store(&kept)
	list := core.Listing{Source: core.Source{Kind: "lb_nodes"}, Pool: Pool, Nodes: []core.Node{}}
	known := make(map[core.NodeID]bool, len(rows))
	for _, row := range rows {
		if n, err := l.opts.Node(row); err == nil && !known[n.ID] {
			known[n.ID] = true
			list.Nodes = append(list.Nodes, n)
		}
	}
	return list
}

// logFault logs a table error once, and logs the recovery. Only Run calls it.
func (l *LB) logFault(fault string) {
	switch {
	case fault == l.fault:
	case fault != "":
		l.opts.Log.Warn("failed to read the table of nodes; keeping the current nodes", "error", fault)
	default:
		l.opts.Log.Info("the table of nodes can be read again")
	}
	l.fault = fault
}

// Observe records one finished exchange for the statistics, without locking or allocating.
func (l *LB) Observe(r *core.Record) {
	if r.Pool == Pool && r.Node != "" && r.Status != 0 {
		path, _, _ := strings.Cut(r.Target, "?")
		l.stats.record(sample{at: r.Offset.UnixNano(r.End()), wait: r.Wait, node: r.Node}, path)
	}
}

// addresses returns the table's rows, as last read.
func (l *LB) addresses() []string { return *l.rows.Load() }

// states maps each row of the table to "online" or "offline".
func (l *LB) states() map[string]string {
	online := map[core.NodeID]bool{}
	for _, p := range l.opts.Status().Pools {
		if p.ID != Pool {
			continue
		}
		for _, n := range p.Nodes {
			online[n.ID] = n.Health == core.Healthy.String() || n.Health == core.Degraded.String()
		}
	}
	states := map[string]string{}
	for _, row := range l.addresses() {
		states[row] = "offline"
		if n, err := l.opts.Node(row); err == nil && online[n.ID] {
			states[row] = "online"
		}
	}
	return states
}
