package basicauth

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"
)

const (
	maxJobs       = 1024
	maxClientJobs = 64   // an office behind one address may log in at once after a restart
	maxWaiters    = 4096 // requests that share one job
	maxWaiting    = 1 << 16
	maxWait       = 10 * time.Second
)

// jobID is equal for checks of the same credentials from the same client.
type jobID struct {
	file   string
	digest digest
}

// job is a password that is waiting to be hashed, or being hashed.
type job struct {
	id       jobID
	client   network
	name     []byte
	password []byte
	added    time.Time
	waiters  []func(Result)
}

// queue holds the waiting jobs. Clients take turns, so a client's job waits for at most one job of
// each other client.
type queue struct {
	wake chan struct{} // holds a value if a job may be waiting

	mu       sync.Mutex
	jobs     map[jobID]*job     // includes those being hashed
	byClient map[network][]*job // the waiting jobs, oldest first
	turns    []network          // the keys of byClient, next first
	waiting  int                // requests, in all jobs
	closed   bool
}

func newQueue() *queue {
	return &queue{wake: make(chan struct{}, 1), jobs: map[jobID]*job{}, byClient: map[network][]*job{}}
}

// add makes done wait for the job with the given ID, which it creates if necessary.
func (q *queue) add(id jobID, client network, name, password []byte, done func(Result)) {
	q.mu.Lock()
	var displaced *job
	j := q.jobs[id]
	if j == nil && !q.closed && len(q.byClient[client]) < maxClientJobs {
		if q.isFull() {
			displaced = q.displace(client)
		}
		if !q.isFull() || displaced != nil {
			j = &job{id: id, client: client, name: bytes.Clone(name), password: bytes.Clone(password), added: time.Now()}
			q.push(j)
		}
	}
	// The first request of a job is always accepted, so that the limit cannot exclude a client.
	accepted := j != nil && (j.waiters == nil || (len(j.waiters) < maxWaiters && q.waiting < maxWaiting))
	if accepted {
		j.waiters = append(j.waiters, done)
		q.waiting++
	}
	q.mu.Unlock()
	if displaced != nil {
		displaced.deliver(Result{Verdict: Busy})
	}
	if !accepted {
		done(Result{Verdict: Busy})
	}
}

func (q *queue) isFull() bool { return len(q.jobs) >= maxJobs }

func (q *queue) push(j *job) {
	if q.byClient[j.client] == nil {
		q.turns = append(q.turns, j.client)
	}
	q.byClient[j.client] = append(q.byClient[j.client], j)
	q.jobs[j.id] = j
	q.signal()
}

func (q *queue) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// displace removes and returns the newest job of a client that has at least two more than the given
// one. It returns nil if there is none.
func (q *queue) displace(client network) *job {
	least := len(q.byClient[client]) + 2
	if len(q.jobs)-len(q.turns) < least-1 { // saves the search when every client has one job
		return nil
	}
	for other, jobs := range q.byClient {
		if last := len(jobs) - 1; len(jobs) >= least {
			j := jobs[last]
			q.byClient[other] = slices.Delete(jobs, last, last+1)
			q.forget(j)
			return j
		}
	}
	return nil
}

// forget keeps further requests from joining j.
func (q *queue) forget(j *job) {
	delete(q.jobs, j.id)
	q.waiting -= len(j.waiters)
}

// next waits for a job, which the caller must pass to finish. It returns nil if ctx is done.
func (q *queue) next(ctx context.Context) *job {
	for ctx.Err() == nil {
		q.refuse(func(j *job) bool { return time.Since(j.added) > maxWait })
		if j := q.pop(); j != nil {
			return j
		}
		select {
		case <-ctx.Done():
		case <-q.wake:
		}
	}
	return nil
}

func (q *queue) pop() *job {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.turns) == 0 {
		return nil
	}
	client := q.turns[0]
	q.turns = q.turns[1:]
	jobs := q.byClient[client]
	j := jobs[0]
	if len(jobs) == 1 {
		delete(q.byClient, client)
	} else {
		q.byClient[client] = slices.Delete(jobs, 0, 1)
		q.turns = append(q.turns, client)
	}
	if len(q.turns) > 0 {
		q.signal() // for another worker
	}
	return j
}

func (q *queue) finish(j *job, result Result) {
	q.mu.Lock()
	q.forget(j)
	q.mu.Unlock()
	j.deliver(result)
}

// refuse ends the waiting jobs for which isOver is true. Those must be the oldest ones.
func (q *queue) refuse(isOver func(*job) bool) {
	var refused []*job
	q.mu.Lock()
	q.turns = slices.DeleteFunc(q.turns, func(client network) bool {
		jobs := q.byClient[client]
		n := 0
		for ; n < len(jobs) && isOver(jobs[n]); n++ {
			q.forget(jobs[n])
		}
		refused = append(refused, jobs[:n]...)
		if n == len(jobs) {
			delete(q.byClient, client)
			return true
		}
		if n > 0 {
			q.byClient[client] = slices.Delete(jobs, 0, n)
		}
		return false
	})
	q.mu.Unlock()
	for _, j := range refused {
		j.deliver(Result{Verdict: Busy})
	}
}

// close refuses all waiting and future jobs.
func (q *queue) close() {
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	q.refuse(func(*job) bool { return true })
}

// deliver erases the password and passes result to the waiters. The queue must have forgotten j.
func (j *job) deliver(result Result) {
	clear(j.password)
	for _, done := range j.waiters {
		done(result)
	}
}
