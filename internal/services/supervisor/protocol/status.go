package protocol

import (
	"fmt"
	"time"

	"roost/internal/core"
)

// Status is the state of a service as shown to operators.
type Status struct {
	ID       core.ServiceID    `json:"id"`
	State    core.ServiceState `json:"state"`
	Since    time.Time         `json:"since"` // when State began
	Starts   int               `json:"starts"`
	Started  time.Time         `json:"started,omitzero"`   // start of the current instance; zero if never started
	Woken    time.Time         `json:"woken,omitzero"`     // when it last started or thawed
	Wakes    int               `json:"wakes"`              // how often it started or thawed
	Took     time.Duration     `json:"took,omitempty"`     // time from Woken until it was running
	WokenBy  string            `json:"woken_by,omitempty"` // the client that caused the last wake
	Problem  string            `json:"problem,omitempty"`
	Refusing bool              `json:"refusing,omitempty"` // the engine responds with 503 and Retry
	Retry    time.Duration     `json:"retry,omitempty"`
	// Relayed is the reason why the program cannot be given a listener, so that the balancer
	// forwards its connections. It is empty otherwise.
	Relayed     string `json:"relayed,omitempty"`
	Address     string `json:"address"`     // listen address, with the actual port
	Port        uint16 `json:"port"`        // port that the program binds, or on which that port is published
	Connections int    `json:"connections"` // open connections at the last count
	Instances   int    `json:"instances"`   // running or frozen instances

	Pooled  bool `json:"pooled,omitempty"`  // it has no listener of its own, so its client is the engine
	Failing bool `json:"failing,omitempty"` // it fails its checks, and another instance in its pool passes them
	Hangs   bool `json:"hangs,omitempty"`   // it responds to neither its checks nor its clients

	Crashes int       `json:"crashes,omitempty"` // of all instances
	Repeats int       `json:"repeats,omitempty"` // the latest crashes, each within crashMemory of the one before
	Crashed time.Time `json:"crashed,omitzero"`  // time of the last one
	Crash   string    `json:"crash,omitempty"`   // cause of the last one

	Killed        string `json:"killed,omitempty"`         // as in core.ServiceStatus
	InstanceLimit string `json:"instance_limit,omitempty"` // as in core.ServiceStatus

	// ContainerPort is the port that the program binds, if Port differs from it.
	ContainerPort uint16 `json:"container_port,omitempty"`

	Deploying   string    `json:"deploying,omitempty"`    // as in core.ServiceStatus
	DeployError string    `json:"deploy_error,omitempty"` // as in core.ServiceStatus
	Diverted    time.Time `json:"diverted,omitzero"`      // earlier connections lead to a program that is being stopped

	// These fields are set only by Client.Status, and cover all instances.
	KeptUpBy  string        `json:"kept_up_by,omitempty"`
	Saving    bool          `json:"saving,omitempty"` // see lifecycle.Machine.Lingers
	Processes int           `json:"processes,omitempty"`
	CPU       time.Duration `json:"cpu,omitempty"`
	Memory    int64         `json:"memory,omitempty"`
}

// crashMemory is the time within which a further crash counts as a repeat.
const crashMemory = 10 * time.Minute

// AddCrash records a crash and its cause.
func (s *Status) AddCrash(cause string) {
	if time.Since(s.Crashed) >= crashMemory {
		s.Repeats = 0
	}
	s.Crashes++
	s.Repeats++
	s.Crashed = time.Now()
	s.Crash = cause
}

// RepeatedCrashes describes the crashes of a program that keeps crashing. It returns "" for others.
func (s *Status) RepeatedCrashes() string {
	if s.Repeats < 2 || time.Since(s.Crashed) >= crashMemory {
		return ""
	}
	return fmt.Sprintf("crashed %d times recently; the last time, it %s", s.Repeats, s.Crash)
}
