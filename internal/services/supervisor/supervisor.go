// Package supervisor keeps services running while balancers come and go. It is a process of its own, asked over a unix socket, and has
// what can't be given back: listeners, the kernel's notifications, and children. A new version takes its place by execve.
//
//	Client ── unix socket ──▶ supervisor ──▶ service: a goroutine that does what the lifecycle.Machine of each instance decides
//	                              │             │ start, freeze, thaw, end
//	                              ▼             ▼
//	                           address ──────▶ program
//
// Guarantee: a client that has connected to a service's address is served by its program, this instance or the next one, which sees the
// client's own address. Where both cannot hold, the client is reset and that is logged.
//
// Trap: when the supervisor is killed, programs go on with what they have, but nobody starts them again, and they can't listen any more.
// The next supervisor ends them.
package supervisor

import (
	"errors"
	"log/slog"
	"time"

	"roost"
)

// Options are those of a supervisor.
type Options struct {
	Socket  string        // where it is asked. Only our user and root get an answer
	State   string        // directory for the output of programs. Each supervisor needs its own
	Version string        // of Roost, for clients
	Alone   time.Duration // it ends after as long without a client that watches, and removes State; 0: it stays
	Log     *slog.Logger  // nil: slog.Default()

	Ready        func() // called when it answers; nil: nobody asks
	WithBalancer bool   // a balancer started it, and ends it with itself. Clients are told
}

// Status is what operators see of a service.
type Status struct {
	ID          roost.ServiceID `json:"id"`
	State       string          `json:"state"`
	Since       time.Time       `json:"since"` // of State
	Starts      int             `json:"starts"`
	Started     time.Time       `json:"started,omitzero"`   // of this instance; zero: never
	Woken       time.Time       `json:"woken,omitzero"`     // when it last started or thawed
	Wakes       int             `json:"wakes"`              // how often it started or thawed
	Took        time.Duration   `json:"took,omitempty"`     // from Woken until it ran
	WokenBy     string          `json:"woken_by,omitempty"` // the client that caused that
	Problem     string          `json:"problem,omitempty"`
	Refusing    bool            `json:"refusing,omitempty"` // the engine answers with 503, and Retry
	Retry       time.Duration   `json:"retry,omitempty"`
	Relayed     string          `json:"relayed,omitempty"` // why it can't be given a listener, and runs behind the engine; "": it can
	Address     string          `json:"address"`           // where it accepts; instead of port 0, the one it got
	Port        uint16          `json:"port"`              // that the program binds
	Connections int             `json:"connections"`       // when they were last counted
	Instances   int             `json:"instances"`         // that run or are frozen

	// Only Client.Status has these, of all instances together.
	KeptUpBy  string        `json:"kept_up_by,omitempty"`
	Processes int           `json:"processes,omitempty"`
	CPU       time.Duration `json:"cpu,omitempty"`
	Memory    int64         `json:"memory,omitempty"`
}

// Event is a Service's new state or a Log line.
type Event struct {
	Service *Status `json:"service,omitempty"`
	Log     *Log    `json:"log,omitempty"`
}

// Log is a line for operators. It names the service.
type Log struct {
	Warn bool   `json:"warn,omitempty"`
	Text string `json:"text"`
}

var (
	ErrNotRunning = errors.New("no supervisor runs")
	ErrRunning    = errors.New("a supervisor already runs")
	ErrUnknown    = errors.New("no such service")
)

// AddressError is the error of Client.Apply if the address of one service cannot be opened.
type AddressError struct {
	Service roost.ServiceID
	Text    string
}

func (e *AddressError) Error() string { return string(e.Service) + ": " + e.Text }
