package sim

import (
	"slices"
	"testing"
	"time"
)

func TestShortLives(t *testing.T) { testSeeds(t, RunShortLives, seedCount()) }

// RunShortLives plays a history in which balancers are stopped just after their start, as when a rollout is
// superseded. The leader stalls meanwhile, so it may admit them after they have gone.
func RunShortLives(seed uint64, transcript bool) Result {
	return playHistory(seed, transcript, func(sim *simulation) {
		m := &machines{simulation: sim}
		m.form(func() int { return 2 + m.rnd.IntN(2) })
		for range 1 + m.rnd.IntN(4) {
			if m.chance(0.5) {
				m.scaleIn()
				m.wait(m.randomTime(0, time.Second))
			}
			m.comeAndGo(m.takeNewOrStopped(1 + m.rnd.IntN(3)))
		}
		m.checkWorking()
		if m.chance(0.2) {
			m.returnBehindPartition()
			m.checkWorking()
		}
	})
}

func (m *machines) takeNewOrStopped(n int) (taken []*balancer) {
	if n > len(m.stopped) || m.chance(0.7) {
		return m.takeUnused(n)
	}
	taken = slices.Clone(m.stopped[:n])
	m.stopped = m.stopped[n:]
	return taken
}

// comeAndGo starts balancers, and stops them at about the time at which they ask for admission.
func (m *machines) comeAndGo(all []*balancer) {
	leader := m.running()[0]
	if b := m.mostlyLeader(); b.up {
		leader = b
	}
	spread := []time.Duration{5 * time.Millisecond, 200 * time.Millisecond}[m.rnd.IntN(2)]
	for _, b := range all {
		b.stopsAtOnce = m.chance(0.5)
		m.after(m.randomTime(0, spread), b.boot)
	}
	stallAt := configureAfter + m.randomTime(-spread, 2*spread)
	m.after(stallAt, leader.pause)
	m.after(stallAt+m.randomTime(0, 3*time.Second), leader.resume)
	m.wait(configureAfter + m.randomTime(spread, 3*spread))
	if m.check.failure != "" {
		return
	}
	m.remove(all)
	m.wait(4 * time.Second)
}
