// Package admin is the HTTP interface for monitoring and changing a balancer. It serves liveness
// (/healthz), readiness (/readyz), Prometheus metrics (/metrics) and the API (/api/v1, described by
// /api/v1/openapi.json).
//
// Before a handler runs, the request's host name, origin, token, route and body are checked, in
// that order. Every rejection is sent as problem details (RFC 9457) with a code for scripts, except
// that a browser gets a page outside the API. Tokens are never logged. All responses to a read-only
// login pass through one filter, which removes the output of programs.
//
// Any process that can connect to the unix socket has full access. Only the socket's file mode
// protects it.
package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/netutil"

	"roost/internal/core"
)

// Limits of an admin listener, which competes with traffic for file descriptors and CPU time.
const (
	maxConns      = 2 * maxStreams // more wait in the backlog; streams use at most half
	maxHead       = 16 << 10       // maximum size of a request head, in bytes
	headTimeout   = 5 * time.Second
	readTimeout   = 10 * time.Second
	writeTimeout  = 30 * time.Second // from a response's first byte; large metrics take a slow reader seconds
	idleTimeout   = 2 * time.Minute  // longer than the usual interval between scrapes
	shutdownLimit = 5 * time.Second  // for requests in flight at shutdown
)

// Server serves admin requests on any number of listeners.
type Server struct {
	options    Options
	log        *slog.Logger
	mux        *http.ServeMux
	operations map[string]operation // keyed by mux pattern
	document   func() []byte        // OpenAPI
	streams    chan struct{}        // semaphore that limits open streams
	groupsTurn chan struct{}        // see awaitGroupsTurn
	refusals   refusals
	links      links
	logouts    logouts
	port       atomic.Int32 // port of the latest TCP listener, used if port 0 is configured
}

// Serve serves ln until ctx is done, and then waits up to five seconds for requests in flight. It
// closes ln. It rejects a listener that other machines can reach, unless d is public or requires
// the token, and either has TLS or explicitly allows cleartext.
func (s *Server) Serve(ctx context.Context, ln net.Listener, d Access) error {
	limited := netutil.LimitListener(ln, maxConns)
	if d.Public {
		return s.serve(ctx, limited, s.publicHandler(), func() {})
	}
	accepting := &problemListener{limited, d.TLS, d.Cleartext}
	if !local(ln.Addr()) && ((accepting.tlsConfig() == nil && !accepting.allowsCleartext()) || !d.Token) {
		ln.Close()
		return fmt.Errorf("serve the admin API on %s: the address is reachable from other machines, so it needs TLS and the token", ln.Addr())
	}
	if tcp, ok := ln.Addr().(*net.TCPAddr); ok {
		s.port.Store(int32(tcp.Port))
	}
	// A change continues after its client disconnects, until the server stops.
	finishing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	socket := ln.Addr().Network() == "unix"
	return s.serve(ctx, accepting, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		in := connInfo{token: d.Token, socket: socket, secure: r.Context().Value(tlsKey{}) != nil}
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			r = r.WithContext(finishing)
		}
		s.handle(w, r, in)
	}), cancel)
}

// serve runs an HTTP server on ln. It calls cancel to stop handlers that outlast the shutdown.
func (s *Server) serve(ctx context.Context, ln net.Listener, h http.Handler, cancel func()) error {
	var conns connTracker
	server := &http.Server{
		Handler:     h,
		BaseContext: func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			if c, ok := c.(*problemConn); ok && c.secure {
				return context.WithValue(ctx, tlsKey{}, true)
			}
			return ctx
		},
		ConnState:                    conns.changed,
		DisableGeneralOptionsHandler: true, // let our handler reject OPTIONS *
		ReadHeaderTimeout:            headTimeout,
		ReadTimeout:                  readTimeout,
		IdleTimeout:                  idleTimeout,
		MaxHeaderBytes:               maxHead,
		ErrorLog:                     slog.NewLogLogger(s.log.Handler(), slog.LevelDebug), // mostly client disconnects
	}
	server.RegisterOnShutdown(conns.closeUnused)
	done := make(chan error, 1)
	go func() { done <- server.Serve(ln) }()
	var err error
	select {
	case broken := <-done:
		err = errors.Join(fmt.Errorf("serve the admin API on %s: %w", ln.Addr(), broken), server.Close())
	case <-ctx.Done():
		limit, stop := context.WithTimeout(context.WithoutCancel(ctx), shutdownLimit)
		if err = server.Shutdown(limit); err != nil {
			err = errors.Join(fmt.Errorf("wait for admin requests in flight: %w", err), server.Close())
		}
		stop()
		<-done
	}
	cancel()
	conns.open.Wait()
	return err
}

// connTracker tracks the connections of a listener, by the states that net/http reports.
type connTracker struct {
	open         sync.WaitGroup // counts connections until they reach StateClosed
	mu           sync.Mutex     // guards all below
	unused       map[net.Conn]bool
	shuttingDown bool
}

// changed is the ConnState hook. For a new connection, net/http calls it before the next Accept.
func (cs *connTracker) changed(c net.Conn, state http.ConnState) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch {
	case state == http.StateClosed:
		cs.open.Done()
	case state == http.StateNew && cs.shuttingDown:
		c.Close()
	}
	if state != http.StateNew {
		delete(cs.unused, c)
		return
	}
	cs.open.Add(1)
	if cs.unused == nil {
		cs.unused = map[net.Conn]bool{}
	}
	cs.unused[c] = true
}

// closeUnused closes connections that have not sent a request yet. Shutdown would otherwise wait
// five seconds for them.
func (cs *connTracker) closeUnused() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.shuttingDown = true
	for c := range cs.unused {
		c.Close()
	}
}

// tlsKey is the context key of connections with TLS.
type tlsKey struct{}

// connInfo describes the connection of a request.
type connInfo struct {
	token  bool // the listener requires the token
	socket bool // the connection is on a unix socket
	secure bool // the connection uses TLS
}

// local reports whether addr is reachable only from this machine.
func local(addr net.Addr) bool {
	switch addr := addr.(type) {
	case *net.TCPAddr:
		return addr.IP.IsLoopback()
	case *net.UnixAddr:
		return true
	}
	return false
}

func (s *Server) settings() core.Admin {
	if s.options.Settings == nil {
		return core.Admin{}
	}
	return s.options.Settings()
}
