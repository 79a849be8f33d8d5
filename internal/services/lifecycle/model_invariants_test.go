package lifecycle

import (
	"slices"
	"strings"
	"time"

	"roost/internal/core"
)

// The times in this file are those of the manual, not the package's constants.

// slack covers the steps of the model's clock.
const slack = 2 * modelStep

func (s *site) since(at int64) time.Duration { return time.Duration(s.now - at) }

// checkInvariants runs after every step.
func (s *site) checkInvariants() {
	for _, p := range s.programs {
		if !slices.Contains(p.member.all(), p.machine) {
			s.fail("a program has no instance")
		}
		s.checkDrain(p)
		s.checkShunning(p)
		s.checkHang(p)
	}
	for _, v := range s.members {
		s.checkDeployment(v)
	}
}

func (s *site) checkDrain(p *process) {
	if p.divertedAt == 0 || p.terminatedAt != 0 {
		p.mayDrainAt = s.now
		return
	}
	if replaced := p.machine.Gone; replaced || slices.ContainsFunc(p.requests, isUnanswered) {
		p.mayDrainAt = s.now
	}
	long := s.since(p.divertedAt) > 10*time.Second+slack
	shuttingDown := s.shutdownAt != 0 && s.since(s.shutdownAt) > slack
	switch {
	case long && s.since(p.mayDrainAt) > slack:
		s.fail("new clients wait for a drain in which every request has its response")
	case !shuttingDown:
	case s.since(s.deadline) > slack:
		s.fail("a program has had no SIGTERM at the shutdown's deadline")
	case long && s.since(s.deadline)+p.machine.stopPatience() > slack:
		s.fail("a drain at shutdown uses up the time after SIGTERM")
	}
}

func (s *site) checkSIGTERM(p *process) {
	switch {
	case p.hungAt != 0 || s.shutdownAt != 0:
	case p.machine.Crash != "":
		s.fail("a program that serves its clients was stopped for its checks")
	case slices.ContainsFunc(p.requests, isUnanswered) && s.since(p.divertedAt) < p.machine.stopPatience():
		s.fail("SIGTERM interrupted a request")
	}
}

func (s *site) checkStart(p *process) {
	of := &p.machine.Service
	for _, other := range s.programs {
		switch {
		case other.machine == p.machine:
			s.fail("Start while the instance has a program")
		case other.member == s.database:
		case of.OwnsKeys && other.member == p.member:
			s.fail("a room has two owners")
		case of.Deploy == core.StopFirst && other.version != p.version:
			s.fail("two versions run at once, despite stop_first")
		}
	}
}

func (s *site) checkCheck(p *process) {
	anyFails := slices.ContainsFunc(s.programs, func(other *process) bool { return other.checkedAt != 0 && !other.lastCheckPassed })
	if anyFails {
		s.checkFailedAt = s.now
	}
	if p.lastCheckPassed && p.clientAt < p.checkedAt && s.since(s.checkFailedAt) > 20*time.Minute {
		s.fail("a program without clients is checked")
	}
}

func (s *site) checkShunning(p *process) {
	begins := p.machine.Shunned() && !p.shunned
	p.shunned = p.machine.Shunned()
	if !p.shunned || p.terminatedAt != 0 {
		return
	}
	standsIn := func(other *process) bool {
		return other.member != s.database && other.machine.State == Running && !other.machine.Shunned()
	}
	switch {
	case p.machine.Service.OwnsKeys:
		s.fail("an owner is shunned")
	case !slices.ContainsFunc(s.programs, standsIn):
		s.fail("an instance is shunned although no other one runs")
	case begins && p.hungAt == 0 && !p.serial:
		s.fail("an instance is shunned although it works as well as the others")
	}
}

func (s *site) checkHang(p *process) {
	at := slices.IndexFunc(p.queue, func(r *request) bool { return !r.isCheck })
	if p.hungAt != 0 && at >= 0 && p.machine.State == Running && s.since(max(p.hungAt, p.queue[at].sentAt)) > 18*time.Minute {
		s.fail("a hung program keeps its clients waiting")
	}
}

func (s *site) checkSuccessor() {
	db := s.processOf(s.database.current[0])
	excused := slices.ContainsFunc(s.members, func(v *member) bool { return v.deployment.Excused && v.deployment.Attempts == 0 })
	switch {
	case slices.ContainsFunc(s.members, func(v *member) bool { return v.successor != nil }):
		s.fail("two successors start at once")
	case s.calm && !excused && s.failedAt > s.orderedAt && s.since(s.failedAt) < 5*time.Second:
		s.fail("a failed version starts again without a pause")
	case db != nil && db.version != s.db.Dir && db.machine.Serves():
		s.fail("a new version can reach the old version of its database")
	}
}

func (s *site) checkDeployment(v *member) {
	if p := s.processOf(v.successor); p != nil && strings.HasPrefix(p.version, "stuck") {
		// Each attempt may take as long as all earlier ones, and as the first one again.
		first := max(10*time.Minute, 4*s.longestStart)
		if s.since(p.startedAt) > time.Duration(p.startedAt-s.orderedAt)+first+slack {
			s.fail("a successor that never gets ready stays")
		}
	}
	if v.deployment.Phase != RolledBack || v.deployment.Final {
		v.triedAt = s.now
	} else if v.deployment.Problem == "" {
		s.fail("a failed deployment is not reported")
	} else if s.since(v.triedAt) > 5*time.Minute+slack {
		s.fail("a failed deployment is not retried")
	}
}
