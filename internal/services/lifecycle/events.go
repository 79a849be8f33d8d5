package lifecycle

import (
	"time"

	"roost"
)

// Event is something that happened to a service.
type Event interface{ event() }

type (
	// Wanted says what the configuration has now. It may come again without a change.
	Wanted struct{ Service roost.Service }
	// Unwanted says that the service left the configuration. Once State is Removed, the machine can be dropped.
	Unwanted struct {
		Last bool // Roost ends, and nobody serves its clients after it. So idle connections aren't waited for
		Now  bool // nor anything else: the program is killed
	}
	// Waiting answers Watch.
	Waiting struct{}
	// Listening says that the program listens on a port: its own with our listener, or another one.
	Listening struct {
		Instance int
		Port     uint16
	}
	// NotReady reports that the program listens on its port, but its readiness check has failed. Listening follows when it passes.
	NotReady struct {
		Instance int
		Why      string
	}
	// Ended says that the first process has ended, with how many of the others Left. It comes once more when all have.
	Ended struct {
		Instance  int
		Status    int
		Signal    string // its name; "": it ended by itself, with Status
		LastWords string // of its output, by the function of that name
		Left      int
	}
	// Failed says that Start could not be done.
	Failed struct {
		Instance int
		Why      string // and what to do
		Relay    bool   // it can start, but cannot be given a listener
		Again    bool   // the next start will be done differently, so it follows at once
	}
	// Seen answers Look.
	Seen struct {
		Open       int           // connections that the program has accepted
		Unanswered int           // of them, those whose client spoke last
		Waiting    int           // connections in the queue of the program's own listener
		Handshakes int           // connections that will be there soon
		LastByte   int64         // when one went either way on an open connection; 0: never
		CPU        time.Duration // used by all processes since their start
		Client     string        // of the most recently used connection; "": unknown
		Uploaded   uint64        // bytes sent on the open connections that the program has made itself
	}
	// Unfrozen says that Freeze could not be done. The Look after it is left out.
	Unfrozen struct{ Why string }
	// Unready answers End: the program's container has not started, and can only end when it has.
	Unready struct{}
	// Asked is an operator's wish.
	Asked uint8
	// Tick is due at Machine.Next.
	Tick struct{}
)

const (
	Wake    Asked = iota // run now
	Sleep                // freeze now, if it was silent for a second; the next byte wakes it
	Stop                 // end; the next connection starts it
	Restart              // end and start
)

func (Wanted) event()    {}
func (Unwanted) event()  {}
func (Waiting) event()   {}
func (Listening) event() {}
func (NotReady) event()  {}
func (Ended) event()     {}
func (Failed) event()    {}
func (Seen) event()      {}
func (Unfrozen) event()  {}
func (Unready) event()   {}
func (Asked) event()     {}
func (Tick) event()      {}

// Action is something to be done for a service.
type Action interface{ action() }

type (
	// Start starts the program. It gets the listener in which connections wait, or the engine takes them to the program's own.
	Start struct {
		Instance int
		Relayed  bool
	}
	// Freeze returns when all processes are frozen.
	Freeze struct{}
	Thaw   struct{}
	// Look wants Seen, before any other event.
	Look struct{}
	// Watch wants one Waiting when a connection waits in the listener, or an open one of the frozen program has bytes to read, also
	// if that is so already. It ends with the next Thaw, Start, Divert or End.
	Watch struct{}
	// Divert lets new connections wait in another listener, which is the next instance's. The program keeps what has reached its own.
	Divert struct{}
	// End thaws all processes and sends them SIGTERM. From now on the program gets no listener.
	End struct{}
	// KeepAlive lets the kernel check whether the clients of the open connections still exist.
	KeepAlive struct{}
	// Kill ends all processes at once.
	Kill struct{}
	// Refuse lets the engine accept and answer 503, with Retry-After, or takes the listener back.
	Refuse struct {
		On    bool
		Retry time.Duration
	}
	// Log is for operators, and names the service.
	Log struct {
		Warn bool
		Text string
	}
)

func (Start) action()     {}
func (Freeze) action()    {}
func (Thaw) action()      {}
func (Look) action()      {}
func (Watch) action()     {}
func (Divert) action()    {}
func (End) action()       {}
func (KeepAlive) action() {}
func (Kill) action()      {}
func (Refuse) action()    {}
func (Log) action()       {}
