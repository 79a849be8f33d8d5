package demo

import (
	"errors"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"time"
)

// robin is a typical round-robin proxy, for comparison with Roost. It reuses connections. If a node
// refuses a connection, robin tries the next node and skips the failed node for a while.
type robin struct {
	httputil.ReverseProxy
	nodes []robinNode
	turn  atomic.Uint64
	tr    *http.Transport
}

type robinNode struct {
	addr string
	out  atomic.Int64 // the node is skipped until this time, in Unix nanoseconds
}

// robinOut is how long a failed node is skipped, like nginx's fail_timeout.
const robinOut = 10 * time.Second

// newRobin returns a proxy for addrs that keeps up to conns idle connections to each.
func newRobin(addrs []string, conns int) *robin {
	r := &robin{nodes: make([]robinNode, len(addrs)), tr: keepAlive(conns)}
	for i, addr := range addrs {
		r.nodes[i].addr = addr
	}
	r.ReverseProxy = httputil.ReverseProxy{
		Transport: r,
		ErrorLog:  discard,
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(&url.URL{Scheme: "http"})
			p.SetXForwarded()
		},
	}
	return r
}

// RoundTrip tries nodes in turn until one accepts the connection.
func (r *robin) RoundTrip(req *http.Request) (resp *http.Response, err error) {
	err = errors.New("no node accepts connections")
	for range r.nodes {
		n := &r.nodes[r.turn.Add(1)%uint64(len(r.nodes))]
		now := time.Now()
		if n.out.Load() > now.UnixNano() {
			continue
		}
		req.URL.Host = n.addr // safe: ReverseProxy cloned the request for this call
		resp, err = r.tr.RoundTrip(req)
		var op *net.OpError
		if err == nil || !errors.As(err, &op) || op.Op != "dial" {
			return resp, err
		}
		n.out.Store(now.Add(robinOut).UnixNano())
	}
	return nil, err
}

// keepAlive returns a transport that reuses connections and uses no proxy.
func keepAlive(conns int) *http.Transport {
	return &http.Transport{MaxIdleConnsPerHost: conns, DisableCompression: true}
}
