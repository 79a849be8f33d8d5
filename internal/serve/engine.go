package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"reflect"
	"runtime"
	"sync"

	"roost"
	"roost/internal/cluster/relay"
	"roost/internal/machine/cgroup"
	"roost/internal/machine/headroom"
	"roost/internal/traffic/reactor"
	"roost/internal/traffic/warm"
)

// engine is what carries traffic, and what it needs.
type engine struct {
	*reactor.Engine
	loops    int
	permits  chan struct{} // one for each that may do heavy work beside the loops
	headroom headroom.Watcher
}

func (e *engine) Run(ctx context.Context) error {
	var beside sync.WaitGroup
	defer beside.Wait()
	beside.Go(func() { e.headroom.Run(ctx) })
	return e.Engine.Run(ctx)
}

// countLoops is how many event loops a process has that starts by cfg. As many as
// CPUs are those that affinity, and the quota of a container, give us. GOMAXPROCS begins with that, but for a quota below two, and grows
// here. One for each CPU is best also where other programs use them: then two loops take a little less CPU per request than one.
func countLoops(cfg *roost.Config) int {
	loops := min(runtime.NumCPU(), runtime.GOMAXPROCS(0))
	if quota := cgroup.CPUs(os.DirFS("/")); quota > 0 && os.Getenv("GOMAXPROCS") == "" {
		loops = min(loops, int(math.Ceil(quota)))
	}
	return cmp.Or(cfg.Loops, loops)
}

// reserveProcs lets other work run beside loops: each holds its place among GOMAXPROCS also while it waits for events, so there
// must be one more. Work that takes long needs one of the permits, as many as there are such places: it would hold up the
// rest of the process, and take CPUs from loops.
func reserveProcs(loops int) (permits chan struct{}) {
	places := max(runtime.GOMAXPROCS(0), loops+1)
	runtime.GOMAXPROCS(places)
	return make(chan struct{}, places-loops)
}

func (b *Balancer) openEngine(keys *warm.Tracker) (err error) {
	if b.startConfig.Engine == "std" {
		b.log.Info("engine: std has no effect; event loops carry all traffic")
	}
	b.relay = relay.New(relay.Options{Snapshot: &b.snapshot, Dial: reactor.Dial, Connections: b.open, Descriptors: headroom.Descriptors(), Log: b.log})
	b.engine.headroom = headroom.Watcher{Snapshot: &b.snapshot, Clients: b.open, Log: b.log}
	b.engine.Engine, err = reactor.New(reactor.Options{Snapshot: &b.snapshot, Record: b.record, Trace: b.trace, Log: b.log, Loops: b.engine.loops, Permits: b.engine.permits,
		Relay: b.dialThroughPeer, DrainTime: b.o.Drain, Warm: keys, Descriptors: headroom.Descriptors(), Memory: memoryLimit(), StreamMemory: streamMemory()})
	return err
}

// laterChanges are the settings of now that take effect in the next process only.
func (b *Balancer) laterChanges(now *roost.Config) (ms []roost.Mistake) {
	if was := b.startConfig.Loops; was != now.Loops {
		ms = append(ms, restartMistake(now, "loops", "say roost upgrade",
			fmt.Sprintf("loops: %v takes effect at the next upgrade or restart; this process goes on with %v", now.Loops, was)))
	}
	if !reflect.DeepEqual(b.startConfig.Gossip, now.Gossip) {
		ms = append(ms, restartMistake(now, "gossip", "say roost upgrade; roost join and roost keyring work at once",
			"gossip changes at the next upgrade or restart; this process goes on as it began"))
	}
	return ms
}

var errAlone = errors.New("this balancer is alone")

// dialThroughPeer connects to a node that this balancer cannot reach, through one that can.
func (b *Balancer) dialThroughPeer(ctx context.Context, way *roost.Way) (net.Conn, error) {
	cluster := b.peers.Cluster()
	if cluster == nil {
		return nil, errAlone
	}
	stream, err := cluster.Open(ctx, way.Member)
	if err != nil {
		return nil, err
	}
	if err := relay.Connect(ctx, stream, relay.ConnectRequest{Pool: way.Pool, Node: way.Node, Port: way.Port}); err != nil {
		stream.Close()
		return nil, err
	}
	return stream, nil
}
