package basicauth

import (
	"context"
	"time"
)

// A worker spends at most one part in failureShare of its time on wrong passwords, after a first
// failureBurst. Unlike a thread's priority, this also holds under a container's CPU quota.
const (
	failureShare = 4
	failureBurst = time.Second
)

// work hashes the queue's passwords until ctx is done.
func (c *Checker) work(ctx context.Context) {
	lowerPriority()
	var resume time.Time
	for j := c.queue.next(ctx); j != nil; j = c.queue.next(ctx) {
		began := time.Now()
		used := c.cpuTime()
		result := c.verify(j)
		c.queue.finish(j, result)
		if result.Verdict != Wrong {
			continue
		}
		if earliest := began.Add(-failureShare * failureBurst); resume.Before(earliest) {
			resume = earliest
		}
		// On a busy machine the elapsed time is much longer, and such a pause would delay logins.
		resume = resume.Add(failureShare * (c.cpuTime() - used))
		select {
		case <-ctx.Done():
		case <-time.After(time.Until(resume)):
		}
	}
}

// verify checks the password of a job, and caches a success.
func (c *Checker) verify(j *job) Result {
	for {
		f := c.readable(j.id.file)
		if f == nil {
			return Result{Verdict: Unavailable}
		}
		user, exists := f.byName[string(j.name)]
		if !exists {
			c.imitateCheck(f, j)
			return Result{Verdict: Wrong}
		}
		// A known password from a new address needs no hash. Guesses gain nothing from this, because
		// each wrong one has waited for its turn and is hashed.
		anywhere := c.cache.digest(j.name, user.Hash, j.password, anyNetwork())
		if !c.cache.has(anywhere) && c.compare([]byte(user.Hash), j.password) != nil {
			return Result{Verdict: Wrong}
		}
		if now := c.readable(j.id.file); now == nil || now.byName[user.Name] != user {
			continue // the user was changed during the hash
		}
		c.cache.add(anywhere)
		c.cache.add(c.cache.digest(j.name, user.Hash, j.password, j.client))
		return Result{Granted, user.Name}
	}
}

// imitateCheck takes as long for an unknown name as a check takes for some user. The name selects that
// user, so its time is stable even if the users' costs differ.
func (c *Checker) imitateCheck(f *file, j *job) {
	if len(f.users) > 0 {
		d := c.cache.digest(j.name, "", nil, anyNetwork())
		_ = c.compare([]byte(f.users[d.index(len(f.users))].Hash), j.password)
	}
}
