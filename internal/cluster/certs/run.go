package certs

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"roost/internal/cluster/certs/renewal"
	"roost/internal/core"
)

const (
	// maxConcurrent limits the orders in progress.
	maxConcurrent = 4
	// leaderPoll is how often a balancer with due orders checks whether it has become the leader.
	leaderPoll = time.Second
	// settleTime is how long orders wait after a change of members. When balancers start together, the
	// first majority may not know the one that the authority will reach.
	settleTime = 2 * time.Second
	// maxSleep limits a wait, because timers do not follow changes of the wall clock.
	maxSleep = time.Hour
)

// Run orders and renews certificates until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	s := scheduler{Manager: m, tasks: &tasks, running: map[string]bool{}, ended: make(chan string, maxConcurrent)}
	for started := false; ; {
		var due <-chan time.Time
		if settings := m.current(); settings.ACME != nil {
			if !started {
				started = true
				tasks.Go(func() { m.discardDamaged(ctx.Done()) })
				tasks.Go(func() { m.retrySaves(ctx.Done()) })
				tasks.Go(func() { m.announceVersions(ctx) })
				tasks.Go(func() { m.followRenewalInfo(ctx) })
			}
			due = time.After(s.step(ctx, settings))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.wake.orders:
		case <-due:
		case name := <-s.ended:
			delete(s.running, name)
		}
	}
}

func (m *Manager) current() Settings {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.settings
}

// dueOrders returns the names whose certificate must be ordered or restored, and the time until
// the next one must.
func (m *Manager) dueOrders(now time.Time) (due []renewal.Candidate, next time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	next = maxSleep
	for name, w := range m.settings.Wants {
		r := m.records[name]
		if at := r.Due(m.target); at.After(now) && m.restorable(name, now) == nil {
			next = min(next, at.Sub(now))
		} else {
			due = append(due, renewal.Candidate{Want: w, Record: r})
		}
	}
	return due, next
}

// scheduler holds the state of Run.
type scheduler struct {
	*Manager
	tasks   *sync.WaitGroup
	running map[string]bool // names with an order in progress
	ended   chan string
}

// step starts the orders that are due and allowed, and returns the time until its next call.
func (s *scheduler) step(ctx context.Context, settings Settings) time.Duration {
	now := time.Now()
	due, next := s.dueOrders(now)
	due = slices.DeleteFunc(due, func(c renewal.Candidate) bool { return s.running[c.Name] })
	throttled := false
	defer func() { s.setThrottled(throttled) }()
	s.mu.Lock()
	settled := now.Sub(s.membersChanged) >= settleTime
	s.mu.Unlock()
	if len(due) > 0 && (!settled || !s.o.Leads()) {
		return min(next, leaderPoll)
	}
	for len(due) > 0 && len(s.running) < maxConcurrent {
		s.mu.Lock()
		i := slices.IndexFunc(due, func(c renewal.Candidate) bool { return s.restorable(c.Name, now) != nil })
		s.orders = renewal.Recent(s.orders, now)
		recent := renewal.OrdersAt(s.orders, settings.ACME.Directory)
		s.mu.Unlock()
		if i >= 0 {
			name := due[i].Name
			s.start(name, func() { s.restore(ctx, name) })
			due = slices.Delete(due, i, i+1)
			continue
		}
		i = renewal.Choose(due, recent, settings.ACME.MaxOrders)
		if i < 0 {
			throttled = true
			return min(next, recent[0].At.Add(time.Hour).Sub(now))
		}
		name := due[i].Name
		entry := due[i].OrderFor(now)
		entry.Directory = settings.ACME.Directory
		s.mu.Lock()
		s.orders = append(s.orders, entry)
		s.mu.Unlock()
		s.start(name, func() { s.renew(ctx, settings, name, entry) })
		due = slices.Delete(due, i, i+1)
	}
	return next
}

func (s *scheduler) start(name string, task func()) {
	s.running[name] = true
	s.tasks.Go(func() {
		task()
		s.ended <- name
	})
}

func (m *Manager) setThrottled(throttled bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if throttled && !m.throttled {
		m.o.Log.Warn("certificate orders wait for the hourly limit")
	}
	if throttled || m.throttled {
		m.throttled = throttled
		m.status = nil
	}
}

// catchUp takes over a name's record from the peers, and from the process that this one has replaced.
func (m *Manager) catchUp(ctx context.Context, name string) {
	m.eachPeer(func(peer core.MemberID) error { return m.fetch(ctx, peer, []string{name}) })
	if r := m.readRecord(renewal.FileName(name)); r != nil {
		m.receive(&renewal.Message{Records: [][]byte{r.Encode()}}) // skips a damaged file
	}
}

// renew orders a certificate, unless another balancer or process already has it. entry is the
// order's entry in the log. It is saved before the order, in case of a crash, and removed again
// unless the authority has received the order.
func (m *Manager) renew(ctx context.Context, s Settings, name string, entry renewal.Order) {
	m.catchUp(ctx, name)
	target := s.target()
	m.mu.Lock()
	r := m.records[name]
	unneeded := r.Due(target).After(time.Now()) || m.restorable(name, time.Now()) != nil || m.target != target
	m.mu.Unlock()
	if ctx.Err() != nil || unneeded || !m.o.Leads() {
		m.uncount(entry)
		return
	}
	if r == nil {
		r = &renewal.Record{Name: name}
	}
	r = r.Begin(time.Now(), target)
	client := m.newClient(s.ACME)
	defer client.close()
	// A balancer that cannot remember its orders would repeat them at every start.
	err := m.saveOrders()
	var next *renewal.Record
	if err == nil {
		m.publish(ctx, r)
		m.o.Log.Info("ordering a certificate", "name", name, "attempt", r.Attempts)
		next, err = m.order(ctx, client, s, r)
	}
	if !client.ordered {
		m.uncount(entry)
		m.saveOrders() // the status reports a failure
	}
	if err != nil {
		if ctx.Err() != nil {
			return
		}
		next = m.fail(r, err, client.ordered)
	}
	m.publish(ctx, next)
}

// fail returns the record after the failed attempt r.
func (m *Manager) fail(r *renewal.Record, err error, ordered bool) *renewal.Record {
	now := time.Now()
	next := r.Fail(now, describe(err, ordered, now))
	m.o.Log.Warn("cannot obtain a certificate", "name", r.Name, "error", next.Error, "retry", next.RetryAt.Round(time.Second))
	m.mu.Lock()
	defer m.mu.Unlock()
	if pause, ok := errors.AsType[*pauseError](err); ok && pause.problem.Status == http.StatusServiceUnavailable {
		m.busy = pause
	}
	if m.target.Settings != r.Settings { // reloaded during the attempt
		return next.SkipBackoff(now)
	}
	return next
}

func (m *Manager) uncount(entry renewal.Order) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if i := slices.Index(m.orders, entry); i >= 0 {
		m.orders = slices.Delete(m.orders, i, i+1)
	}
}

func (m *Manager) saveOrders() error {
	m.saving.Lock()
	defer m.saving.Unlock()
	m.mu.Lock()
	orders := slices.Clone(m.orders)
	m.mu.Unlock()
	return m.saveJSON(ordersFile, orders)
}
