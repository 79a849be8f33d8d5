// Package lookup queries HTTP services for the group that a value belongs to, and caches the
// results. Reading the cache takes no lock.
package lookup

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"roost/internal/core"
)

const (
	// grace is how long an expired result is still used while it is refreshed in the background, so
	// that busy keys never wait.
	grace = 10 * time.Second
	// retryAfter is the delay before a value is looked up again after a failure.
	retryAfter = time.Second
	// maxCalls limits the requests in flight to one URL, including those waiting for one of the
	// maxConns connections.
	maxCalls = 4096
	// maxWaiting limits the total number of clients that are waiting for lookups.
	maxWaiting = 1 << 16
	warnEvery  = 10 * time.Second
	// failureMemory is how long a service counts as failing after its last request, which failed.
	failureMemory = 5 * time.Minute
)

var (
	errBusy   = errors.New("too many lookups in progress")
	errFailed = errors.New("the lookup of this value failed recently")
)

// Answer is the result of looking up a value.
type Answer struct {
	Group string // "" if the value is not listed
	Err   error  // set if no result is available
}

// Client performs and caches lookups. It is safe for concurrent use.
type Client struct {
	ctx     context.Context
	log     *slog.Logger
	now     func() time.Duration
	http    *http.Client
	cache   cache
	running sync.WaitGroup

	mu       sync.Mutex // guards the fields below, and writes to the cache
	calls    map[id][]func(Answer)
	callsTo  map[string]int
	waiting  int
	nextWarn time.Duration
	failures map[string]*Failure // by URL
}

// Failure describes a service whose latest requests have failed. Times are those of the Client's
// clock.
type Failure struct {
	Host        string
	Since, Last time.Duration
	Err         error
}

// New returns a Client that runs until ctx is done. now must be a monotonic, non-negative clock.
func New(ctx context.Context, log *slog.Logger, now func() time.Duration) *Client {
	return &Client{ctx: ctx, log: log, now: now, http: newHTTPClient(), cache: newCache(cacheSets), calls: map[id][]func(Answer){}, callsTo: map[string]int{},
		failures: map[string]*Failure{}}
}

// Wait blocks until the context is done and all requests have finished.
func (c *Client) Wait() {
	<-c.ctx.Done()
	c.mu.Lock()
	c.callsTo = nil // prevents new requests
	c.mu.Unlock()
	c.running.Wait()
	c.http.CloseIdleConnections()
}

// Cached returns a cached result, if there is a usable one. It does not retain value.
func (c *Client) Cached(at *core.Lookup, value string) (_ Answer, ok bool) {
	e := c.cache.find(c.cache.idOf(at.URL, value))
	now := c.now()
	switch {
	case e == nil:
		return Answer{}, false
	case now < e.due:
	case e.failed || now >= e.due+grace:
		return Answer{}, false
	case e.renewing.CompareAndSwap(false, true):
		c.Lookup(at, value, func(Answer) {})
	}
	return e.answer(), true
}

// Lookup looks up value and calls done exactly once, either synchronously or on another goroutine
// within the lookup's timeout. It does not retain value.
func (c *Client) Lookup(at *core.Lookup, value string, done func(Answer)) {
	if a, waits := c.join(at, value, done); !waits {
		done(a)
	}
}

func (c *Client) join(at *core.Lookup, value string, done func(Answer)) (_ Answer, waits bool) {
	key := c.cache.idOf(at.URL, value)
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.cache.find(key)
	others := c.calls[key]
	busy := c.callsTo == nil || c.waiting >= maxWaiting || (others == nil && c.callsTo[at.URL] >= maxCalls)
	switch {
	case last != nil && (busy || c.now() < last.due):
		return last.answer(), false
	case busy:
		return Answer{Err: errBusy}, false
	case others == nil:
		c.callsTo[at.URL]++
		own := strings.Clone(value)
		c.running.Go(func() { c.call(at, own, key) })
	}
	c.calls[key] = append(others, done)
	c.waiting++
	return Answer{}, true
}

func (c *Client) call(at *core.Lookup, value string, key id) {
	group, err := c.get(at, value)
	a := Answer{group, err}
	now := c.now()
	due := now + at.Cache

	c.mu.Lock()
	c.noteResult(at.URL, err, now)
	if err != nil {
		due = now + retryAfter
		if last := c.cache.find(key); last != nil && !last.failed {
			a = last.answer()
		}
	}
	c.cache.put(&entry{id: key, group: a.Group, due: due, failed: a.Err != nil})
	waiting := c.calls[key]
	delete(c.calls, key)
	c.waiting -= len(waiting)
	if c.callsTo[at.URL] > 1 {
		c.callsTo[at.URL]--
	} else {
		delete(c.callsTo, at.URL)
	}
	warn := err != nil && now >= c.nextWarn && c.ctx.Err() == nil
	if warn {
		c.nextWarn = now + warnEvery
	}
	c.mu.Unlock()

	for _, done := range waiting {
		done(a)
	}
	if warn {
		c.log.Warn("key lookup failed; using cached results, and refusing clients that have none", "error", err)
	}
}

// noteResult records whether a request to a service failed. c.mu must be held.
func (c *Client) noteResult(address string, err error, now time.Duration) {
	if err == nil {
		delete(c.failures, address)
		return
	}
	f := c.failures[address]
	if f == nil || now-f.Last >= failureMemory {
		f = &Failure{Since: now}
		if u, err := url.Parse(address); err == nil {
			f.Host = u.Host
		}
		c.failures[address] = f
	}
	f.Last = now
	f.Err = err
}

// Failures returns the services that are failing, sorted by host.
func (c *Client) Failures() (all []Failure) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.failures, func(_ string, f *Failure) bool { return c.now()-f.Last >= failureMemory })
	for _, f := range c.failures {
		all = append(all, *f)
	}
	slices.SortFunc(all, func(a, b Failure) int { return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Since, b.Since)) })
	return all
}
