// Package supervisor keeps local services running across restarts and upgrades of the balancer. The
// supervisor is a separate process that is controlled over a unix socket. It holds the resources
// that cannot be recreated: listeners, seccomp notification descriptors and child processes. A new
// version replaces it through execve.
//
//	Client ── unix socket ──▶ supervisor ──▶ service
//	                              │             │ start, freeze, thaw, stop
//	                              ▼             ▼
//	                           address ─────▶ program
//
// Package protocol has the Client and its messages, and package output collects the programs' output.
//
// Each service has a goroutine that carries out the decisions of its instances' lifecycle.Machines.
//
// A client that connects to a service's address is served by the current or the next instance of
// the program, which sees the client's real address. If that is impossible, the client is reset and
// the reset is logged.
//
// If the supervisor is killed, programs keep running, but they are not restarted and cannot open
// new listeners. The next supervisor stops them in order, before it starts any program.
package supervisor

import (
	"errors"
	"log/slog"
	"time"
)

// Options configures a supervisor.
type Options struct {
	Socket  string        // path of the control socket; only our user and root may use it
	State   string        // directory for program output; each supervisor needs its own
	Version string        // Roost version, reported to clients
	Alone   time.Duration // if not 0, exit and remove State after this long without a watcher
	Log     *slog.Logger  // nil means slog.Default()

	Ready        func() // if not nil, called once the socket is listening
	WithBalancer bool   // a balancer started it and stops it at shutdown; reported to clients
}

// ErrRunning means that another supervisor is already running.
var ErrRunning = errors.New("a supervisor already runs")
