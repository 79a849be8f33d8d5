package enginetest

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
	"roost/internal/traffic/route"
)

// Proxy is an engine on a loopback listener in front of nodes.
type Proxy struct {
	T      testing.TB
	Engine Engine
	Addr   string
	Snap   *atomic.Pointer[core.Snapshot]
	First  *core.Snapshot  // the initial snapshot; later ones share its counters
	Ctx    context.Context // cancelled when the test ends
	Served chan error      // result of the first listener's Serve; a receiver must put it back
	cancel context.CancelFunc
	all    sync.WaitGroup // background goroutines
	ended  sync.Once

	mu      sync.Mutex // guards records
	records []core.Record
}

// Settings returns generous limits, so that tests do not hit a limit by accident.
func Settings() (core.ListenerSettings, core.PoolSettings) {
	return core.ListenerSettings{
		MaxConns: 1000, MaxHead: 32 << 10, MaxFields: 100, HeadTimeout: LongTimeout, IdleTimeout: LongTimeout,
		BodyTimeout: LongTimeout, SendTimeout: LongTimeout, Via: "roost", HTTP2: true,
		Upgrades: []string{"websocket"},
	}, core.PoolSettings{
		ConnectTimeout: LongTimeout, HeadTimeout: LongTimeout, BodyTimeout: LongTimeout, MaxTries: 3,
		QueueLen: 10, QueueTimeout: LongTimeout, IdleConns: 32, IdleTimeout: LongTimeout, ReplayBody: 64 << 10,
	}
}

// Setup holds the settings that a test may change.
type Setup struct {
	Listener core.ListenerSettings
	Pool     core.PoolSettings
	TLS      *tls.Config
	Relay    func(context.Context, *core.RelayPath) (net.Conn, error) // connects through another balancer
	Wrap     func(net.Listener) net.Listener
	Edit     func(*core.Snapshot)

	Routes []*core.Route // all lead to the single pool; nil for one route keyed by path
	Policy core.Policy   // zero for a shared pool with one home
	Pace   core.Pace
	Ports  []*core.NodePorts // ports of the first nodes, in order
}

// Snapshot returns a snapshot with one listener and one pool of the given nodes. By default it has
// one route, keyed by path. Every key's first home is the first node.
func Snapshot(set *Setup, nodes ...string) *core.Snapshot {
	table := &core.Table{Pool: "pool", Hash: core.Hash{Algo: core.SipHash13},
		Policy: cmp.Or(set.Policy, core.Policy{Homes: 1, WalkFloor: 1 << 20}), SlotBits: core.MinSlotBits, Stride: []uint32{1}}
	page := &core.Page{}
	for s := range page.Rows {
		for i := range page.Rows[s] {
			page.Rows[s][i] = core.NoNode
			if i < len(nodes) {
				page.Rows[s][i] = core.NodeRef(i)
			}
		}
	}
	for range table.Slots() / core.PageSlots {
		table.Pages = append(table.Pages, page)
	}
	pool := core.PoolView{ID: "pool", Table: table, Live: &core.PoolLive{}, Settings: set.Pool, Pace: set.Pace}
	for i, addr := range nodes {
		id := core.NodeID(fmt.Sprintf("n%d", i+1))
		table.Roster = append(table.Roster, core.RosterNode{ID: id, Weight: core.WeightOne})
		pool.Nodes = append(pool.Nodes, core.NodeView{ID: id, Addr: addr, EffectiveWeight: core.WeightOne, Health: core.Healthy, Live: &core.Live{}})
	}
	for i, ports := range set.Ports {
		pool.Nodes[i].Ports = ports
	}
	pool.Seal()
	return &core.Snapshot{Seq: 1, Listeners: []core.ListenerView{set.listenerView()}, Pools: []core.PoolView{pool}}
}

func (set *Setup) listenerView() core.ListenerView {
	view := core.ListenerView{Name: "main", Settings: set.Listener}
	if set.Routes == nil {
		view.Routes = []*core.Route{{Name: "all", PoolID: "pool", Keys: []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromPath}}, Text: "path"}}}}
	}
	for _, rt := range set.Routes {
		bound, want, err := route.Bind(rt, view.FieldNames)
		if err != nil {
			panic(err)
		}
		bound.PoolID = "pool"
		view.Routes = append(view.Routes, bound)
		view.FieldNames = want
		view.NeedsSNI = view.NeedsSNI || route.NeedsHello(rt)
	}
	return view
}

// Start runs a proxy in front of the nodes. When the test ends, it stops the proxy and checks that
// nothing has leaked.
func Start(t testing.TB, open Open, change func(*Setup), nodes ...string) *Proxy {
	t.Helper()
	set := &Setup{}
	set.Listener, set.Pool = Settings()
	if change != nil {
		change(set)
	}
	p := &Proxy{T: t, Snap: &atomic.Pointer[core.Snapshot]{}}
	p.First = Snapshot(set, nodes...)
	if set.Edit != nil {
		set.Edit(p.First)
		for i := range p.First.Pools {
			p.First.Pools[i].Seal()
		}
	}
	p.Snap.Store(p.First)
	p.Engine = open(t, Options{Snapshot: p.Snap, Record: p.record, Relay: set.Relay, Log: slog.New(slog.NewTextHandler(testWriter{t}, nil))})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p.Addr = ln.Addr().String()
	if set.Wrap != nil {
		ln = set.Wrap(ln)
	}
	p.Ctx, p.cancel = context.WithCancel(context.Background())
	p.Served = p.Serve(ln, 0, func() *tls.Config { return set.TLS })
	t.Cleanup(p.Close)
	return p
}

// Serve serves an additional listener until the test ends. The returned channel receives the result
// of Engine.Serve.
func (p *Proxy) Serve(ln net.Listener, id core.ListenerID, conf func() *tls.Config) (served chan error) {
	served = make(chan error, 1)
	p.all.Go(func() { served <- p.Engine.Serve(p.Ctx, ln, id, conf) })
	return served
}

// Go runs f in a background goroutine. f must return when Ctx is done.
func (p *Proxy) Go(f func()) { p.all.Go(f) }

// Close stops the proxy before its test ends.
func (p *Proxy) Close() { p.ended.Do(p.close) }

func (p *Proxy) close() {
	p.cancel()
	if err := <-p.Served; err != nil {
		p.T.Errorf("Serve = %v, want nil", err)
	}
	p.Served <- nil
	p.all.Wait()
	p.Engine.Stop(p.T)
	pool := &p.First.Pools[0]
	if n := pool.Live.InFlight.Load(); n != 0 {
		p.T.Errorf("after shutdown, the pool counts %d requests in flight, want 0", n)
	}
	for i := range pool.Nodes {
		l := pool.Nodes[i].Live
		if l.Idle.Load() != 0 || l.Waiting.Load() != 0 {
			p.T.Errorf("after shutdown, node %d counts %d idle connections and %d queued requests; want 0 each", i, l.Idle.Load(), l.Waiting.Load())
		}
		if l.InFlight.Load() != 0 || l.Conns.Load() != 0 || l.DoubleEnds.Load() != 0 {
			p.T.Errorf("after shutdown, node %d counts %d requests in flight, %d connections and %d double ends; want 0 each", i, l.InFlight.Load(), l.Conns.Load(), l.DoubleEnds.Load())
		}
	}
}

func (p *Proxy) record(r *core.Record) {
	c := *r
	// The record's strings and bytes are valid only during this call.
	c.Method = clone(r.Method)
	c.Host = clone(r.Host)
	c.Target = clone(r.Target)
	c.Key = slices.Clone(r.Key)
	p.mu.Lock()
	p.records = append(p.records, c)
	p.mu.Unlock()
}

func clone(s string) string { return string([]byte(s)) }

// Wait waits for the nth record, counting from 1, and returns it.
func (p *Proxy) Wait(n int) core.Record {
	p.T.Helper()
	waittest.Until(p.T, func() string {
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(p.records) < n {
			return fmt.Sprintf("the engine has logged %d records, want %d", len(p.records), n)
		}
		return ""
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.records[n-1]
}

// Records returns the records received so far.
func (p *Proxy) Records() []core.Record {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.records)
}

type testWriter struct{ t testing.TB }

func (w testWriter) Write(b []byte) (int, error) {
	w.t.Log(string(b))
	return len(b), nil
}
