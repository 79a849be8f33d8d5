// Package enginetest is the harness for tests that drive the engine through real sockets: a proxy on a loopback listener, clients,
// nodes, and checks for leaks and allocations. Its clients and nodes do not use the engine's parsers.
//
// The test cases are in package reactor, in contract_*_test.go.
package enginetest

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"roost"
)

// Engine is what the contract is about.
type Engine interface {
	Serve(ctx context.Context, ln net.Listener, id roost.ListenerID, conf func() *tls.Config) error
	Retire(id roost.ListenerID)
	Drain(ctx context.Context) error
	HandOver(ctx context.Context) error
	Connections(id roost.ListenerID) int64
	Census() []roost.Census

	// Housekeeping does at once what the engine does from time to time, as of now.
	Housekeeping(now time.Time)
	// OnDial has f called before each attempt to connect to a node, which waits for it.
	OnDial(f func())
	// Stop ends what is left when each Serve has returned, and tells t what then should not be: bugs that the engine met,
	// and what it still holds.
	Stop(t testing.TB)
}

// Options are what an engine is given.
type Options struct {
	Snapshot *atomic.Pointer[roost.Snapshot]
	Record   func(*roost.Record)
	Log      *slog.Logger
	Relay    func(context.Context, *roost.Way) (net.Conn, error)
}

// Open makes an engine.
type Open func(testing.TB, Options) Engine
