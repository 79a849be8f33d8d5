// Package enginetest is the harness for tests that drive the engine through real sockets: a proxy
// on a loopback listener, clients, nodes, and checks for leaks and allocations. Its clients and
// nodes do not use the engine's parsers.
//
// The test cases are in package engine, in contract_*_test.go.
//
// A test of a timeout belongs on the fake kernel and clock of engine/timeouts_test.go. If it needs
// real sockets, it sets a long timeout and calls Advance, or calls StopClock to stay within a grace
// time.
package enginetest

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
)

// Engine is the interface that the contract tests exercise.
type Engine interface {
	Serve(ctx context.Context, ln net.Listener, id core.ListenerID, conf func() *tls.Config) error
	Retire(id core.ListenerID)
	Drain(ctx context.Context) error
	HandOver(ctx context.Context) error
	Connections(id core.ListenerID) int64
	Census() []core.Census

	// Housekeeping runs the engine's periodic work immediately.
	Housekeeping()
	// Advance moves the engine's clock forward, and returns when expired timers have run. A test of
	// a timeout sets a long one, waits until it has started, and then calls Advance.
	Advance(d time.Duration)
	// StopClock stops the engine's clock until resume is called, so that a grace time cannot end
	// while the test is stalled.
	StopClock() (resume func())
	// OnDial registers f to be called before each attempt to connect to a node. The attempt waits
	// for f to return.
	OnDial(f func())
	// Stop shuts the engine down after every Serve has returned. It fails t if the engine detected
	// a bug or still holds resources.
	Stop(t testing.TB)
}

// Options holds the dependencies of an engine.
type Options struct {
	Snapshot *atomic.Pointer[core.Snapshot]
	Record   func(*core.Record)
	Log      *slog.Logger
	Relay    func(context.Context, *core.RelayPath) (net.Conn, error)
}

// Open creates an engine.
type Open func(testing.TB, Options) Engine
