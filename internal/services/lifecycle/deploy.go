package lifecycle

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/format/dockerrun"
	"roost/internal/format/human"
)

// Deployment brings the instances of a service to the configured version. If two versions may overlap,
// it starts a successor beside the instances, waits until the successor is ready, and lets it replace one instance.
// This repeats until no instance is outdated. The first instance is replaced last. If the versions may not overlap,
// each instance stops, and then starts with the new version.
//
//	           change, restart          Order            none is outdated
//	Deployed ─────────────────▶ Queued ───────▶ Replacing ───────────────▶ Deployed
//	                               ▲                │ the successor exits, or never gets ready
//	              RetryAt, change, │                ▼
//	                       restart │             Failing ──▶ RolledBack
//	                               └─────────────────────────────┘
//
// An outdated instance keeps its own version, even if it crashes or stops when idle. Like Machine, a
// Deployment can be saved as JSON.
type Deployment struct {
	Service   core.Service // as configured
	Phase     Phase
	HasFailed bool  `json:"Doubted"` // the last attempt has failed, so even a service that is stopped tries a successor first
	GiveUpAt  int64 // when Advance must be called to stop a successor that is not ready; 0 if there is none
	InPlace   bool  // one of several instances has stopped first, and has yet to serve with the new version
	Setback
}

// Setback describes the failed attempts to deploy one version. It is zero during the first attempt.
type Setback struct {
	Problem  string // why the last attempt failed
	Attempts int
	Timeouts int   // attempts whose successor never got ready
	RetryAt  int64 // time of the next attempt
	Excused  bool  // the first failure did not count, because a dependency was restarting; see Order
	// Final is set after an operator's Restart, which is not retried. The operator may be replacing the program's files.
	Final bool
}

// Failure returns why the last attempt failed, or "". It leaves out a failure that Order may still excuse.
func (d *Deployment) Failure(first *Machine) string {
	if d.InPlace && first.Refusing && first.Failures > 0 {
		return first.Problem
	}
	if d.Phase == Failing && d.Attempts == 1 {
		return ""
	}
	return d.Problem
}

const (
	// The pause after a failed attempt doubles from firstRetryPause to longestRetryPause.
	firstRetryPause   = 5 * time.Second
	longestRetryPause = 5 * time.Minute
	// A successor must get ready within readyTime, or readyFactor times the previous version's start. The
	// limit doubles each time that a successor misses it, so that any version that does get ready is deployed in the end.
	readyTime    = 10 * time.Minute
	readyFactor  = 4
	maxDoublings = 8
)

// Phase is the state of a Deployment.
type Phase uint8

const (
	Deployed   Phase = iota // no instance is outdated
	Queued                  // waits for its dependencies, or for the other members of its group
	Replacing               // a successor is starting
	Failing                 // the successor has failed, and Order has yet to stop the rest of the group
	RolledBack              // the outdated instances stay until the next attempt
)

// Instances is the set of machines that a Deployment controls.
type Instances interface {
	// Machines returns the instances that take connections or soon will, beginning with the first,
	// and the successor or nil.
	Machines() (current []*Machine, successor *Machine)
	// Broadcast delivers an event to all instances but the successor.
	Broadcast(Event)
	// CanOverlap reports whether a successor could listen beside the current instances.
	CanOverlap() bool
	// AddSuccessor starts an instance that gets no connections yet.
	AddSuccessor(core.Service)
	// DropSuccessor stops the successor, if there is one.
	DropSuccessor()
	// Replace gives the successor the place and the new connections of old, and then stops old.
	Replace(old *Machine)
}

// overlaps reports whether the configured version may start beside the first instance.
func (d *Deployment) overlaps(first *Machine) bool {
	s := &d.Service
	if s.Deploy != core.DeployAuto {
		return s.Deploy == core.Overlap
	}
	// A single instance may hold a lock.
	return allowsSeveral(&d.Service) && !s.OwnsKeys && !sameContainerName(s.Command, first.Service.Command)
}

// allowsSeveral reports whether a service is configured with more than one instance.
func allowsSeveral(s *core.Service) bool { return s.Max > 1 || s.Group != "" }

// sameContainerName reports whether two commands give their containers the same name.
func sameContainerName(a, b []string) bool {
	name := func(command []string) string {
		if c, _ := dockerrun.Parse(command); c != nil {
			return c.Name()
		}
		return ""
	}
	return name(a) != "" && name(a) == name(b)
}

// SameVersion reports whether a change of the configuration from a to b gives a failed deployment no reason to
// begin again.
func SameVersion(a, b core.Service) bool {
	return sameProgram(a, b) && sameReadiness(a.Ready, b.Ready) && a.Deploy == b.Deploy
}

func sameReadiness(a, b core.Readiness) bool {
	return a.Delay == b.Delay && a.HTTP == b.HTTP && a.Protocol == b.Protocol && slices.Equal(a.Command, b.Command)
}

// sameProgram reports whether a program that was started for a also serves for b.
func sameProgram(a, b core.Service) bool {
	return slices.Equal(a.Command, b.Command) && a.Dir == b.Dir && a.User == b.User && slices.Equal(a.Environment, b.Environment) && a.Port == b.Port
}

// WithOwnProgram returns s with the version of the program that the instance has now.
func (m *Machine) WithOwnProgram(s core.Service) core.Service {
	old := m.Service
	if sameProgram(s, old) {
		return s
	}
	s.Command = old.Command
	s.Dir = old.Dir
	s.User = old.User
	s.Environment = old.Environment
	s.Port = old.Port
	s.Ready = old.Ready
	return s
}

// Serves reports whether the instance has a program that accepts connections.
func (m *Machine) Serves() bool { return m.State == Running || m.State == Frozen }

func (d *Deployment) outdated(m *Machine) bool { return m.Stale || !sameProgram(m.Service, d.Service) }

// Step applies an event from the configuration or from an operator. Call Advance afterwards.
func (d *Deployment) Step(all Instances, e Event) {
	switch e := e.(type) {
	case Wanted:
		d.wanted(all, e.Service)
		return
	case Unwanted:
		d.end(all)
	case Command:
		if e == Restart && d.restartsBySuccessor(all) {
			markStale(all, true)
			d.begin(all)
			return
		}
		if (e == Stop || e == Restart) && d.Phase != Deployed { // the next start has the configured version
			d.end(all)
			all.Broadcast(Wanted{Service: d.Service})
		}
	}
	all.Broadcast(e)
}

// restartsBySuccessor reports whether an operator's Restart starts a successor, instead of stopping the instances first.
// The versions must be allowed to overlap, and either an instance must be serving or a deployment must be unfinished.
func (d *Deployment) restartsBySuccessor(all Instances) bool {
	current, _ := all.Machines()
	if first := current[0]; first.Gone || !d.overlaps(first) {
		return false
	}
	return d.Phase != Deployed || slices.ContainsFunc(current, (*Machine).Serves)
}

func markStale(all Instances, stale bool) {
	current, _ := all.Machines()
	for _, m := range current {
		m.Stale = stale
	}
}

func (d *Deployment) wanted(all Instances, s core.Service) {
	current, _ := all.Machines()
	first := current[0]
	old := d.Service
	d.Service = s
	hasNewAddress := first.Gone || old.ID == "" || !slices.Equal(old.Listeners, s.Listeners)
	if hasNewAddress || (!d.overlaps(first) && len(s.DependsOn) == 0) {
		d.stopFirst(all)
		return
	}
	all.Broadcast(Adjusted{Service: s})
	switch current, _ = all.Machines(); {
	case !slices.ContainsFunc(current, d.outdated):
		d.end(all)
	case d.Phase == Deployed || !SameVersion(old, s) || !d.overlaps(first):
		d.begin(all)
	}
}

// enter changes the phase, and stops the successor if there is one.
func (d *Deployment) enter(all Instances, p Phase) {
	all.DropSuccessor()
	d.GiveUpAt = 0
	d.Phase = p
}

// begin queues the first attempt for a version.
func (d *Deployment) begin(all Instances) {
	d.enter(all, Queued)
	d.InPlace = false
	d.Setback = Setback{}
}

// end completes or abandons the deployment.
func (d *Deployment) end(all Instances) {
	d.enter(all, Deployed)
	markStale(all, false)
	d.HasFailed = false
	d.Setback = Setback{}
}

// fail ends an attempt, and sets the time of the next.
func (d *Deployment) fail(now int64, all Instances, problem string) {
	d.enter(all, Failing)
	d.HasFailed = true
	d.Problem = problem
	d.RetryAt = now + int64(min(firstRetryPause<<min(d.Attempts, maxDoublings), longestRetryPause))
	d.Attempts++
	current, _ := all.Machines()
	d.Final = !slices.ContainsFunc(current, func(m *Machine) bool { return !sameProgram(m.Service, d.Service) })
}

// stopFirst restarts the outdated instances in their places.
func (d *Deployment) stopFirst(all Instances) {
	current, _ := all.Machines()
	first := current[0]
	if first.State != Stopped && d.outdated(first) {
		d.InPlace = allowsSeveral(&d.Service) && !d.overlaps(first)
	}
	all.Broadcast(Wanted{Service: d.Service})
	if first.Stale {
		all.Broadcast(Restart)
	}
	d.end(all)
}

// Advance takes the steps that have become possible. Call it whenever a machine has changed its state.
func (d *Deployment) Advance(now int64, all Instances) {
	if d.InPlace {
		current, _ := all.Machines()
		d.InPlace = !current[0].Serves() && current[0].State != Stopped
	}
	for d.Phase == Replacing {
		current, successor := all.Machines()
		first := current[0]
		old := d.nextToReplace(current, successor)
		switch {
		case old == nil:
			d.end(all)
		case !d.overlaps(first) || !all.CanOverlap():
			d.stopFirst(all)
		case successor == nil && !d.HasFailed && !slices.ContainsFunc(current, (*Machine).Serves):
			d.stopFirst(all)
		case successor == nil:
			all.AddSuccessor(d.Service)
		case successor.Failures > 0:
			d.fail(now, all, successor.Problem)
		case successor.State != Running:
			d.awaitReady(now, all, old, successor)
			return
		case old == first && !old.Serves(): // clients may be queued for it, and cannot be moved
			d.stopFirst(all)
		default:
			all.Replace(old)
		}
	}
}

// nextToReplace returns the last outdated instance, or nil.
func (d *Deployment) nextToReplace(current []*Machine, successor *Machine) *Machine {
	if successor != nil && successor.Relayed != "" { // the balancer forwards only to the first instance
		return current[0]
	}
	for _, m := range slices.Backward(current) {
		if d.outdated(m) {
			return m
		}
	}
	return nil
}

// awaitReady fails the attempt if the successor has had all its time to get ready.
func (d *Deployment) awaitReady(now int64, all Instances, old, successor *Machine) {
	limit := max(readyTime, readyFactor*time.Duration(max(old.Listened-old.Started, 0))) << min(d.Timeouts, maxDoublings)
	limit += d.Service.Ready.Delay
	d.GiveUpAt = successor.Started + int64(limit)
	if now >= d.GiveUpAt {
		d.Timeouts++
		d.fail(now, all, "was not ready after "+human.DurationRounded(limit)+": "+cmp.Or(successor.NotReady, "it did not listen on its port"))
	}
}
