package roost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

// ErrNoNodes is the error of a [Transport] whose router has no nodes.
var ErrNoNodes = errors.New("roost: the router has no nodes")

// These are the defaults of a balancer's pool.
const (
	maxTries       = 3
	connectTimeout = 2 * time.Second
	idleConns      = 128
	idleTimeout    = 55 * time.Second
)

// Transport is an [http.RoundTripper] that sends each request to a node of its key. The host of the
// request's URL only becomes the Host header. The node's address is in Response.Request.URL.Host.
//
// A request goes to the first home of its key, however busy that node is, unless Spread is set.
//
// A node that cannot be reached is avoided for a second, and for up to 32 seconds if it keeps
// failing. Its keys use their next homes meanwhile, and then return. A request is tried on up to
// three nodes, or four if their hosts do not respond.
//
// A request that a node has received is sent again only if its method is idempotent and the node
// broke the connection. It goes to the same node if it has a key, and needs GetBody if it has a body.
//
// A Transport is safe for concurrent use. Do not change or copy it after its first request.
type Transport struct {
	// Router has the nodes. It is required. Transports that share a router share the load and
	// health of its nodes.
	Router *Router
	// Key returns the key of a request. If the key is empty, the request goes to the less busy of
	// two nodes. If Key is nil, the key is the path of the URL.
	Key func(*http.Request) string
	// Spread lets keys leave a busy node. Set it if any node can serve any key, as with caches.
	//
	// A request then skips a home that has far more requests in flight than the other nodes, and a
	// key with many concurrent requests uses several nodes. A request is in flight until its
	// response body has been read or closed. An idempotent request goes on to the next node after a
	// broken connection, or a 503 with Retry-After. Requests without a key always do that.
	Spread bool
	// Base sends the requests to the nodes. The default uses no proxy, and allows 2 seconds for
	// connecting. For https it verifies the host of the node's address; set ServerName in the TLS
	// configuration of your own Base to verify another name.
	Base http.RoundTripper

	once sync.Once
	base http.RoundTripper
}

func (t *Transport) baseTransport() http.RoundTripper {
	t.once.Do(func() {
		t.base = t.Base
		if t.base == nil {
			t.base = &http.Transport{
				DialContext:           (&net.Dialer{Timeout: connectTimeout}).DialContext,
				TLSHandshakeTimeout:   connectTimeout,
				ExpectContinueTimeout: time.Second,
				ForceAttemptHTTP2:     true,
				MaxIdleConnsPerHost:   idleConns,
				IdleConnTimeout:       idleTimeout,
			}
		}
	})
	return t.base
}

// CloseIdleConnections closes the idle connections of Base, if it supports that.
func (t *Transport) CloseIdleConnections() {
	if base, ok := t.baseTransport().(interface{ CloseIdleConnections() }); ok {
		base.CloseIdleConnections()
	}
}

// RoundTrip implements [http.RoundTripper]. A request that follows a redirect to another host goes
// to that host, not to a node.
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if leavesNodes(req) {
		return t.baseTransport().RoundTrip(req)
	}
	x := &exchange{req: req, router: t.Router, base: t.baseTransport()}
	if req.Body != nil && req.Body != http.NoBody {
		x.unread = req.Body
	}
	defer func() {
		if x.unread != nil {
			x.unread.Close()
		}
	}()
	if t.Router == nil || req.URL == nil {
		return nil, errors.New("roost: Transport.Router or Request.URL is nil")
	}
	x.view = t.Router.view()
	key := req.URL.EscapedPath()
	if key == "" {
		key = "/"
	}
	if t.Key != nil {
		key = t.Key(req)
	}
	if key != "" {
		x.key = &core.Key{Hash: x.view.hash(key), Stays: !t.Spread}
	}
	return x.run()
}

// exchange is one call of RoundTrip. It keeps its view, because tried refers to that view's nodes.
type exchange struct {
	req    *http.Request
	router *Router
	base   http.RoundTripper
	view   *routerView
	key    *core.Key // nil if the request has none
	tried  pick.Request
	unread io.ReadCloser // req.Body while it is unread and not lent to an attempt
}

// run makes attempts until one gives a result that must not be retried, or no node is left.
func (x *exchange) run() (resp *http.Response, err error) {
	err = ErrNoNodes
	for retry := true; retry; {
		attempt, obstacle := pick.Begin(&x.view.pool, x.key, &x.tried, rand.Uint64(), mono.Now())
		if obstacle != core.NoObstacle {
			break
		}
		if resp != nil {
			resp.Body.Close() // a 503 that is being retried
		}
		resp, retry, err = x.try(&attempt)
	}
	return resp, err
}

// try sends the request to the node of an attempt.
func (x *exchange) try(a *core.Attempt) (_ *http.Response, retry bool, _ error) {
	var progress progress
	out, lent, err := x.request(a.Addr, &progress)
	if err != nil {
		pick.Release(a)
		return nil, false, err
	}
	began := mono.Now()
	resp, err := x.base.RoundTrip(out)
	o := core.Outcome{Stage: core.StageHead, Sent: true, Nanos: int64(mono.Now().Sub(began))}
	if err != nil {
		progress.classify(&o, x.req, err)
		if lent != nil && lent.takeBack() {
			x.unread = x.req.Body
		}
		retry := x.finish(a, &o)
		return nil, retry, nodeError{a.ID, err}
	}
	if lent != nil {
		lent.handOver()
	}
	o.Status = uint16(resp.StatusCode)
	pick.HeadArrived(a, o.Status, o.Nanos)
	o.Busy = resp.StatusCode == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") != ""
	if o.Busy || resp.Body == nil || resp.Body == http.NoBody || resp.StatusCode == http.StatusSwitchingProtocols {
		return resp, x.finish(a, &o), nil
	}
	resp.Body = &responseBody{ReadCloser: resp.Body, ended: sync.OnceFunc(func() { x.finish(a, &o) })}
	return resp, false, nil
}

// request returns a copy of the request for a node. lent is its body, if that is the original one.
func (x *exchange) request(addr string, p *progress) (out *http.Request, lent *lentBody, err error) {
	ctx := context.WithValue(x.req.Context(), hostKey{}, x.req.URL.Host)
	out = x.req.WithContext(httptrace.WithClientTrace(ctx, p.trace()))
	out.Host = cmp.Or(x.req.Host, x.req.URL.Host)
	out.URL = new(*x.req.URL)
	out.URL.Host = addr
	switch {
	case x.unread != nil:
		lent = &lentBody{body: x.unread}
		out.Body = lent
		x.unread = nil
	case x.hasBody():
		out.Body, err = x.req.GetBody()
	}
	return out, lent, err
}

func (x *exchange) hasBody() bool { return x.req.Body != nil && x.req.Body != http.NoBody }

// finish ends an attempt, and reports whether to make another.
func (x *exchange) finish(a *core.Attempt, o *core.Outcome) (retry bool) {
	replay := core.Replay{Replayable: !x.hasBody() || x.unread != nil || x.req.GetBody != nil}
	switch x.req.Method {
	case "", http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		replay.Idempotent = true
	}
	step := pick.Finish(&x.view.pool, a, o, replay, &x.tried, mono.Now())
	if o.Stage == core.StageConnect && (o.Fault == core.FaultRefused || o.Fault == core.FaultConnect) {
		x.router.eject(&x.view.nodes[a.Node])
	}
	return step == core.StepRetry && replay.Replayable && !isCanceled(x.req)
}

// progress records how far the base transport got with an attempt.
type progress struct{ connecting, connected atomic.Bool }

func (p *progress) trace() *httptrace.ClientTrace {
	return &httptrace.ClientTrace{
		// net/http connects a second time only if the request may be sent again.
		GetConn: func(string) { p.connecting.Store(true) },
		GotConn: func(httptrace.GotConnInfo) {
			p.connecting.Store(false)
			p.connected.Store(true)
		},
	}
}

// slowConnect is how long a request must have waited for a connection when its caller gives up, for
// that to count against the node. Otherwise a caller whose timeout is shorter than that for
// connecting would keep sending requests to a host that is gone.
const slowConnect = 250 * time.Millisecond

// classify sets the stage and the fault of an attempt that ended with err.
func (p *progress) classify(o *core.Outcome, req *http.Request, err error) {
	op, _ := errors.AsType[*net.OpError](err)
	connecting := p.connecting.Load() || (op != nil && op.Op == "dial") // not every Base calls the trace
	timeout := nodeError{err: err}.Timeout()
	if connecting {
		o.Stage = core.StageConnect
		o.Sent = false
	}
	switch canceled := isCanceled(req); {
	case canceled && (!connecting || o.Nanos < int64(slowConnect)):
		o.Fault = core.FaultClientGone
	case connecting && (timeout || canceled):
		o.Fault = core.FaultConnect
	case connecting:
		o.Fault = core.FaultRefused
	case !p.connected.Load():
		o.Fault = core.FaultLocal // such as an invalid header field
	case timeout:
		o.Fault = core.FaultTimeout
	default:
		o.Fault = core.FaultReset
	}
}

func isCanceled(req *http.Request) bool {
	select {
	//lint:ignore SA1019 http.Client closes this channel at its Timeout, possibly before the context ends.
	case <-req.Cancel:
		return true
	default:
		return req.Context().Err() != nil
	}
}

// leavesNodes reports whether an http.Client has made req for a redirect to another host than that
// of its first request.
func leavesNodes(req *http.Request) bool {
	first := req
	for first.Response != nil && first.Response.Request != nil {
		first = first.Response.Request
	}
	host, _ := first.Context().Value(hostKey{}).(string)
	return first != req && req.URL.Host != host
}

// hostKey is the context key for the host that was in a request's URL before the node's address.
type hostKey struct{}

// nodeError is the error of an attempt. It keeps the Timeout method, on which url.Error relies.
type nodeError struct {
	node core.NodeID
	err  error
}

func (e nodeError) Error() string { return fmt.Sprintf("roost: node %s: %v", e.node, e.err) }
func (e nodeError) Unwrap() error { return e.err }

func (e nodeError) Timeout() bool {
	cause, ok := errors.AsType[net.Error](e.err)
	return ok && cause.Timeout()
}
