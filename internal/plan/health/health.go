// Package health determines a node's health from its probes and from the outcomes of its requests.
//
// An unhealthy node always has a Reason. It recovers when its probes succeed or, if it has no probes, on
// probation, but never before its ejection ends. An ejection lasts cfg.Eject, and up to 32 times as
// long if the node keeps failing. The exceptions are Readmit, ExpireEjection, NoteService, Passive.NoBackoff, and the
// first ejection for a failed connection, which ends as soon as probes show that the node accepts connections.
//
// Times must come from a monotonic clock. Callers must call Tick regularly; otherwise ejections do
// not end and slow start does not advance.
//
// This package answers whether a node gets new keys. The packages below it complete the model in
// docs/dev/failures.md: probe runs the checks, outlier decides how many keys the node gets, and outage whether it
// keeps its sessions and rooms.
package health

import (
	"fmt"
	"strings"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Node is the health state of one node. The zero value is a node that has not been probed yet. Its
// share is full, so that startup need not wait for probes.
type Node struct {
	State       core.Health
	OnProbation bool      // it is Checking after a failure, not because it is new or restarted
	Passing     bool      // it has become healthy by its probes, and has not been Failing since
	wasSilent   bool      // its last ejection was for a connection that got no response
	ejections   int8      // recent ejections, at most maxDoublings; here it fills padding
	Reason      string    // why the node is unhealthy, degraded or on probation; empty if healthy
	Since       mono.Time // time of the last verdict change; 0 if none

	passes, failures int    // consecutive probe results
	errorsInRow      uint64 // consecutive bad responses
	ejectedUntil     mono.Time
	servesSince      mono.Time // the first of the good responses since its last failure, during an ejection; 0 if none
	returnedAt       mono.Time // when slow start began; 0 if it never did

	reported struct { // state at the last call of changed
		verdict   core.Health
		reduction uint32 // fullShare minus the share
	}
}

const (
	// Shares are in thousandths.
	fullShare, degradedShare = 1000, 500
	// slowSteps is the number of steps in slow start. Each needs a new snapshot, and ten are smooth
	// enough.
	slowSteps = 10
	// maxDoublings caps the backoff of repeated ejections: 10 s grows to 5 min, by which time an
	// operator will be looking.
	maxDoublings = 5
	// backoffResetPeriods is how long a node must stay in service, in multiples of cfg.Eject, for
	// the backoff to reset.
	backoffResetPeriods = 10
)

// Probe is the result of one probe.
type Probe struct {
	OK     bool
	Reason string // cause of a failure, for operators
}

// Passive holds the outcomes of a node's requests since the last call of RequestsEnded.
type Passive struct {
	ConnectFail, Broken, Errors, Good uint64
	Aborted                           uint64 // the part of Good that proves nothing, such as responses that were cut off
	AtFault                           bool   // the errors are not those of a key or client; package outlier decides
	NoBackoff                         bool   // an ejection lasts at most cfg.Eject, and its repetitions do not prolong later ones
	NotListening                      bool   // the last connection has failed because nothing listens
	Rejected                          bool   // the last connection has failed definitely, not by lost packets or the resolver
	LastReason                        string // cause of a failure, for operators; may be empty
}

// Probed records a probe result and reports whether the verdict or the share changed.
//
// The first probe sets the verdict immediately, since there is no earlier evidence. After that, one
// failure makes the node degraded, which only halves its share. cfg.Fall consecutive failures make it
// unhealthy, and one success makes a degraded node healthy again. An unhealthy node recovers, with slow start,
// after cfg.Rise consecutive successes once its ejection has ended.
func (n *Node) Probed(cfg *core.HealthSettings, now mono.Time, p Probe) (changed bool) {
	if p.OK {
		n.passes = n.passes + 1
		n.failures = 0
	} else {
		n.passes = 0
		n.failures = n.failures + 1
	}
	switch {
	case p.OK && n.State == core.Unhealthy:
		n.endEjection(cfg, now)
	case p.OK:
		n.setState(core.Healthy, "", now)
	case n.State == core.Unhealthy && now < n.ejectedUntil: // keep the ejection's more specific reason
	case n.State == core.Unhealthy:
		n.Reason = p.Reason
	case n.State == core.Checking || n.Failing(cfg):
		n.setState(core.Unhealthy, p.Reason, now)
	default:
		n.setState(core.Degraded, p.Reason, now)
	}
	n.Passing = n.State == core.Healthy || (n.Passing && !n.Failing(cfg))
	return n.changed(cfg, now)
}

// Failing reports whether the last cfg.Fall probes have failed.
func (n *Node) Failing(cfg *core.HealthSettings) bool { return n.failures >= cfg.Fall }

// Explain returns Reason for operators. If an unhealthy node has passed its last probe, the text adds that the node waits to return.
func (n *Node) Explain() string {
	if n.State == core.Unhealthy && n.passes > 0 {
		return "passes its check, and waits to return after: " + n.Reason
	}
	return n.Reason
}

// RequestsEnded records the request outcomes since the last call and reports whether the verdict or
// the share changed.
//
// A single failed connection ejects the node immediately. So do cfg.Burst
// consecutive bad responses, including broken connections, if the node is at fault, and not a key or client.
// Outcomes within one call are unordered, so errors count as consecutive only
// across calls without a good response. A node that fails every request is ejected within a call or
// two.
func (n *Node) RequestsEnded(cfg *core.HealthSettings, now mono.Time, p Passive) (changed bool) {
	if n.State == core.Unhealthy {
		return false // late requests, or those sent as a last resort, must not extend the ejection
	}
	n.errorsInRow += p.Broken + p.Errors
	if p.Good > 0 {
		n.errorsInRow = 0
	}
	earlier := n.ejections
	switch {
	case p.ConnectFail > 0:
		n.eject(cfg, now, cfg.Kind != core.HealthNone, reason(p, "a connection failed"))
		n.wasSilent = !p.Rejected
	case cfg.Burst > 0 && n.errorsInRow >= uint64(cfg.Burst) && p.AtFault:
		n.eject(cfg, now, false, reason(p, fmt.Sprintf("%d errors in a row", n.errorsInRow)))
		n.wasSilent = false
	case cfg.Kind == core.HealthNone && p.Good > 0:
		n.setState(core.Healthy, "", now) // without probes, this is the best evidence
	}
	if p.NoBackoff {
		n.ejectedUntil = min(n.ejectedUntil, now.Add(cfg.Eject))
		n.ejections = min(n.ejections, max(earlier, 1))
	}
	return n.changed(cfg, now)
}

// NoteService records the request outcomes of an ejected node. Its sessions and rooms may still use it, as may any
// request while no node is healthy. Once the node has served requests for cfg.Eject without a failure, an ejection for an
// unanswered connect expires. Other ejections expire only if noHealthyNode is set, because a node that crashes or fails in bursts
// also serves well in between.
func (n *Node) NoteService(cfg *core.HealthSettings, now mono.Time, p Passive, noHealthyNode bool) {
	mayExpire := n.State == core.Unhealthy && (n.wasSilent || noHealthyNode)
	switch {
	case !mayExpire || p.ConnectFail+p.Broken+p.Errors > 0:
		n.servesSince = 0
	case p.Good <= p.Aborted: // clients also leave the streams of a machine that is gone
	case n.servesSince == 0:
		n.servesSince = now
	case now.Sub(n.servesSince) >= cfg.Eject:
		n.ExpireEjection(now)
	}
}

func reason(p Passive, what string) string { return strings.TrimSuffix(what+": "+p.LastReason, ": ") }

// eject takes a node out of service for a time that doubles with each repeated ejection. If probed
// is set, probes can detect recovery, and the first ejection lasts only until they do. One refused
// connection, caused by a restart or a briefly full backlog, must not displace the node's keys for
// long.
func (n *Node) eject(cfg *core.HealthSettings, now mono.Time, probed bool, reason string) {
	doublings := n.ejections
	if probed {
		doublings--
	}
	n.ejectedUntil = now
	if doublings >= 0 {
		n.ejectedUntil = n.ejectedUntil.Add(cfg.Eject << doublings)
	}
	n.ejections = min(n.ejections+1, maxDoublings)
	n.passes = 0 // earlier successes no longer count
	n.setState(core.Unhealthy, reason, now)
}

// Tick ends expired ejections and advances slow start. It reports whether the verdict or the share
// changed.
func (n *Node) Tick(cfg *core.HealthSettings, now mono.Time) (changed bool) {
	switch {
	case n.State == core.Unhealthy:
		n.endEjection(cfg, now)
	case now.Sub(n.returnedAt) >= backoffResetPeriods*cfg.Eject:
		n.ejections = 0
	}
	return n.changed(cfg, now)
}

// endEjection returns an unhealthy node to service once its ejection has ended and enough probes have
// succeeded. A node without probes returns on probation.
func (n *Node) endEjection(cfg *core.HealthSettings, now mono.Time) {
	if now < n.ejectedUntil {
		return
	}
	switch {
	case n.passes >= max(1, cfg.Rise):
		n.setState(core.Healthy, "", now)
		n.Passing = true
	case cfg.Kind == core.HealthNone:
		n.setState(core.Checking, "on probation after: "+n.Reason, now)
		n.OnProbation = true
	default:
		return
	}
	n.errorsInRow = 0
	n.returnedAt = now
}

// ExpireEjection lets the node return as soon as enough probes have succeeded.
func (n *Node) ExpireEjection(now mono.Time) { n.ejectedUntil = min(n.ejectedUntil, now) }

// Readmit ends an ejection at once and without slow start, because the pool needs the node. Such an
// ejection does not double the next.
func (n *Node) Readmit(cfg *core.HealthSettings, now mono.Time) {
	n.setState(core.Healthy, "", now)
	n.ejectedUntil = now
	n.errorsInRow = 0
	n.ejections = max(n.ejections-1, 0)
	n.returnedAt = now.Add(-cfg.SlowStart)
}

// StartSlowly begins the slow start of a node that joins a pool which is already serving. With a
// time of 0, it ends slow start.
func (n *Node) StartSlowly(now mono.Time) { n.returnedAt = now }

// Warming reports whether slow start still reduces the node's share.
func (n *Node) Warming(cfg *core.HealthSettings, now mono.Time) bool {
	return n.slowShare(cfg, now) < fullShare
}

// Recheck discards a good verdict, because the node may have been restarted since.
func (n *Node) Recheck(now mono.Time) {
	if n.State != core.Unhealthy {
		n.setState(core.Checking, "", now)
	}
}

func (n *Node) setState(v core.Health, reason string, now mono.Time) {
	if n.State != v {
		n.State = v
		n.Since = now
	}
	n.OnProbation = false
	n.Reason = reason
}

// Share returns the part of its keys that the node should receive, in thousandths:
// none when unhealthy, half when degraded, and from a tenth to all of it during slow start.
func (n *Node) Share(cfg *core.HealthSettings, now mono.Time) uint32 {
	f := uint32(fullShare)
	switch n.State {
	case core.Unhealthy:
		return 0
	case core.Degraded:
		f = degradedShare
	}
	return min(f, n.slowShare(cfg, now))
}

func (n *Node) slowShare(cfg *core.HealthSettings, now mono.Time) uint32 {
	if age := now.Sub(n.returnedAt); n.returnedAt != 0 && age < cfg.SlowStart {
		step := 1 + int64(age*slowSteps/cfg.SlowStart)
		return uint32(step) * fullShare / slowSteps
	}
	return fullShare
}

// changed reports whether the verdict or the share has changed since the last call.
func (n *Node) changed(cfg *core.HealthSettings, now mono.Time) bool {
	before := n.reported
	n.reported.verdict, n.reported.reduction = n.State, fullShare-n.Share(cfg, now)
	return n.reported != before
}

// Steady reports whether the node takes its full share, and did so at the last update. Time alone
// then changes neither its verdict nor its share.
func (n *Node) Steady() bool {
	return n.reported.verdict == n.State && n.reported.reduction == 0
}
