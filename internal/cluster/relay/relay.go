// Package relay forwards connections to nodes on behalf of other balancers that cannot reach them.
// It copies bytes in both directions without interpreting them.
//
// A balancer opens a stream to a peer (see package gossip) and requests a node by name. The peer
// looks the node up in its own snapshot, connects using its own settings, and responds. From then
// on the stream carries the connection.
//
// The relay never accepts an address from a peer, never chooses a node for it, and never relays
// through a third balancer. Relayed connections are limited in number, count toward their node's
// connections, and are closed by Drain. Any member of the cluster can request any node.
package relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"roost/internal/core"
)

const (
	// maxShare limits relayed connections to one per ten client connections, so that a peer's
	// problems do not overload this balancer.
	maxShare = 10
	// minConns is the lower bound of that limit. A balancer with few clients has spare capacity,
	// and 50 streams with one request each carry a few thousand requests a second.
	minConns = 100
	// maxOwned is a separate allowance for pools with owners, whose devices have no alternative node
	// and cannot share connections. Such connections take two descriptors each and may use at most
	// a quarter of all descriptors.
	maxOwned, descriptorsPerOwned = 10_000, 8
	// requestTimeout is the timeout for reading the request, which is sent as soon as the stream
	// opens.
	requestTimeout = 2 * time.Second
	// bufferSize is the size of the copy buffer for each direction. It is small because a relayed
	// connection may be idle for days.
	bufferSize = 16 << 10
)

// Options configures a Relay.
type Options struct {
	Snapshot *atomic.Pointer[core.Snapshot]
	// Dial connects to a node using its pool's settings, and sends no data. On error, the Fault
	// identifies which side is responsible.
	Dial func(ctx context.Context, addr string, set *core.PoolSettings, offLimits core.BalancerHosts) (net.Conn, core.Fault, error)
	// Connections returns this balancer's number of client connections.
	Connections func() int64
	// Descriptors is the process's limit on open file descriptors.
	Descriptors int
	Log         *slog.Logger
}

// Relay forwards connections for other balancers. Create it with New.
type Relay struct {
	opts   Options
	ctx    context.Context
	cancel context.CancelFunc

	mu       sync.Mutex // guards the fields below
	open     int
	owned    int // open connections that use the allowance for pools with owners
	draining bool
	empty    chan struct{} // closed once draining is set and no connection is open

	carried atomic.Uint64
	refused atomic.Uint64
}

// New returns a Relay.
func New(o Options) *Relay {
	r := &Relay{opts: o, empty: make(chan struct{})}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

var (
	errOverloaded error = overloaded{}
	errUnknown          = errors.New("the relaying balancer has no such node")
	errNoPort           = errors.New("the node has no such port on the relaying balancer")
	errClosed           = errors.New("the node is down")
)

// overloaded is the temporary error returned when the relay limit is reached.
type overloaded struct{}

func (overloaded) Error() string { return "relay connection limit reached" }
func (overloaded) Unwrap() error { return syscall.EAGAIN }

// Take serves a stream that another balancer opened, and closes it when done. It does not block.
func (r *Relay) Take(from core.MemberID, stream net.Conn) {
	most := max(minConns, int(r.opts.Connections()/maxShare))
	r.mu.Lock()
	open := r.open - r.owned
	taken := !r.draining && open < 2*most // streams above most are accepted to get errOverloaded
	if taken {
		r.open++
	}
	r.mu.Unlock()
	if !taken {
		r.refused.Add(1)
		stream.Close()
		return
	}
	go func() { // Drain waits for this goroutine
		defer r.released()
		defer stream.Close()
		defer context.AfterFunc(r.ctx, func() { abort(stream) })()
		r.serve(from, stream, open >= most)
	}()
}

func (r *Relay) serve(from core.MemberID, stream net.Conn, crowded bool) {
	stream.SetDeadline(time.Now().Add(requestTimeout))
	req, err := readRequest(stream)
	if err != nil {
		r.refused.Add(1)
		r.opts.Log.Debug("failed to read a relay request", "member", string(from), "error", err)
		return
	}
	if err := r.forward(stream, req, crowded); err != nil {
		r.refused.Add(1)
		r.opts.Log.Debug("relay request failed", "member", string(from), "pool", string(req.Pool), "node", string(req.Node), "error", err)
		stream.SetDeadline(time.Now().Add(requestTimeout))
		stream.Write(encodeAnswer(err)) // if this fails, closing the stream signals the error
	}
}

func (r *Relay) released() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open--
	if r.open == 0 && r.draining {
		close(r.empty)
	}
}

// addOwned adds n to r.owned. It returns false and changes nothing if that would exceed the limit.
func (r *Relay) addOwned(n int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.owned+n > min(maxOwned, r.opts.Descriptors/descriptorsPerOwned) {
		return false
	}
	r.owned += n
	return true
}

// forward connects to the node and copies in both directions until the connection ends. It returns
// an error only before any data has been copied.
func (r *Relay) forward(stream net.Conn, req ConnectRequest, crowded bool) error {
	pool, node, err := findNode(r.opts.Snapshot.Load(), req)
	if err != nil {
		return err
	}
	set := pool.Settings
	live := node.Live
	addr := node.AddrOf(req.Port)
	switch {
	case addr == "":
		return errNoPort
	case pool.HasOwners() && r.addOwned(1):
		defer r.addOwned(-1)
	case crowded:
		return errOverloaded
	}
	pool = nil // do not keep the snapshot alive
	node = nil
	ctx := r.ctx
	cancel := context.CancelFunc(func() {})
	if set.ConnectTimeout > 0 {
		ctx, cancel = context.WithTimeout(ctx, set.ConnectTimeout)
	}
	conn, fault, err := r.opts.Dial(ctx, addr, &set, live.OffLimits())
	cancel()
	if err != nil {
		// This balancer advertises the node as reachable, so count the error like any failed
		// request, unless the fault is local.
		if r.ctx.Err() == nil && fault != core.FaultLocal {
			live.ConnectFail.Add(1)
			live.Requests.Add(1)
		}
		return err
	}
	defer conn.Close()
	live.Conns.Add(1)
	defer live.Conns.Add(-1)
	r.carried.Add(1)
	defer context.AfterFunc(r.ctx, func() { abort(conn) })()
	stream.SetDeadline(time.Time{})
	if _, err := stream.Write(encodeAnswer(nil)); err != nil {
		return nil
	}
	var back sync.WaitGroup
	var half atomic.Bool
	back.Go(func() { copyOneWay(stream, conn, set.BodyTimeout, &half) })
	copyOneWay(conn, stream, set.BodyTimeout, &half)
	back.Wait()
	return nil
}

// findNode looks up the requested node, which is then dialed directly, never through a third
// balancer. It accepts draining nodes but rejects nodes that are down.
func findNode(s *core.Snapshot, req ConnectRequest) (*core.PoolView, *core.NodeView, error) {
	if s != nil {
		for i := range s.Pools {
			p := &s.Pools[i]
			for j := range p.Nodes {
				if n := &p.Nodes[j]; p.ID == req.Pool && n.ID == req.Node && n.Addr != "" {
					if n.AdminState == core.AdminDown {
						return nil, nil, errClosed
					}
					return p, n, nil
				}
			}
		}
	}
	return nil, nil, errUnknown
}

// copyOneWay copies until EOF and then half-closes the destination. It aborts both connections if
// either fails or a write blocks for limit.
//
// half is set once either direction has finished. From then on, limit is also the idle timeout of
// the other direction. A client that gives up closes its stream normally, so without that timeout a
// hung node would stay connected forever.
func copyOneWay(to, from net.Conn, limit time.Duration, half *atomic.Bool) {
	buf := make([]byte, bufferSize)
	for {
		if limit > 0 && half.Load() {
			from.SetReadDeadline(time.Now().Add(limit))
		}
		n, err := from.Read(buf)
		if n > 0 {
			if limit > 0 {
				to.SetWriteDeadline(time.Now().Add(limit))
			}
			if _, e := to.Write(buf[:n]); e != nil {
				err = e
			}
		}
		if err == io.EOF {
			if side, ok := to.(interface{ CloseWrite() error }); ok && side.CloseWrite() == nil {
				half.Store(true)
				if limit > 0 {
					to.SetReadDeadline(time.Now().Add(limit)) // also affects a pending read
				}
				return
			}
		}
		if err != nil {
			abort(from)
			abort(to)
			return
		}
	}
}

// abort resets a connection, so that the other side does not mistake the data for complete.
func abort(c net.Conn) {
	for {
		below, ok := c.(interface{ NetConn() net.Conn })
		if !ok {
			break
		}
		c = below.NetConn()
	}
	if tcp, ok := c.(*net.TCPConn); ok {
		tcp.SetLinger(0)
	}
	c.Close()
}

// Counts returns the number of open connections, and the total numbers relayed and refused.
func (r *Relay) Counts() (open int, carried, refused uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.open, r.carried.Load(), r.refused.Load()
}

// Drain rejects new streams and waits for open ones to finish. When ctx is done, it aborts the rest
// and returns an error with their number. Idle streams do not delay it for long, because balancers
// close them within seconds.
func (r *Relay) Drain(ctx context.Context) error {
	r.mu.Lock()
	if !r.draining {
		r.draining = true
		if r.open == 0 {
			close(r.empty)
		}
	}
	r.mu.Unlock()
	defer r.cancel()
	select {
	case <-r.empty:
		return nil
	case <-ctx.Done():
	}
	cut, _, _ := r.Counts()
	r.cancel()
	<-r.empty
	return fmt.Errorf("%d relayed connections cut off", cut)
}
