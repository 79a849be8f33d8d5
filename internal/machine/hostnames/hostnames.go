// Package hostnames resolves the host names of nodes, and keeps their last addresses while the
// system's resolver fails. Health checks, requests and relays share one Resolver, so that a node that
// passes its checks can also be dialed.
//
//  1. Each call queries the resolver, or joins a query in progress. An answer replaces the addresses.
//  2. A name that is reported not to exist loses its addresses. Any other error keeps them. But Docker's resolver
//     also reports a server failure for a removed container, whose address soon goes to another. So after such
//     an answer, addresses last only if checks watch them, which use Dial, and only until one fails to connect.
//  3. For a name with addresses, a call waits only briefly, and not at all after a recent failure.
//     The query continues, and its answer serves later calls.
package hostnames

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// maxNames bounds the memory for names. The least recently queried name is evicted.
	maxNames = 4096
	// queryTimeout bounds a query, in which the resolver may try several servers for 5 s each.
	queryTimeout = 10 * time.Second
	// A call waits for a name with addresses for its timeout divided by waitDivisor, which leaves
	// time to connect, and for at most maxWait.
	waitDivisor = 4
	maxWait     = time.Second
)

// Resolver resolves host names. It is safe for concurrent use. Create it with New, and call Run once.
type Resolver struct {
	// query calls the system's resolver. For strict, see [net.Resolver.StrictErrors].
	query     func(ctx context.Context, host string, strict bool) ([]netip.Addr, error)
	ctx       context.Context // of all refreshes
	cancel    context.CancelFunc
	refreshes sync.WaitGroup

	mu    sync.Mutex // guards names and its values
	names map[string]*name
}

// name is a host name that has been resolved before.
type name struct {
	addrs      []netip.Addr
	watched    bool          // Dial has been called for it
	restoredAt time.Time     // zero unless it is from the previous process
	queriedAt  time.Time     // start of the latest query
	pending    chan struct{} // closed when the query in progress ends; nil if there is none

	err          error     // of the last finished query
	failedAt     time.Time // valid if err is set
	failingSince time.Time // valid if err is set
}

// New returns a Resolver that uses the system's resolver.
func New() *Resolver {
	r := &Resolver{query: querySystem, names: map[string]*name{}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

func querySystem(ctx context.Context, host string, strict bool) ([]netip.Addr, error) {
	resolver := net.DefaultResolver
	if strict {
		resolver = &net.Resolver{StrictErrors: true}
	}
	return resolver.LookupNetIP(ctx, "ip", host)
}

// Run waits until ctx is done. It then cancels the background queries, waits for them and returns nil.
func (r *Resolver) Run(ctx context.Context) error {
	<-ctx.Done()
	r.mu.Lock() // so that no refresh starts during Wait
	r.cancel()
	r.mu.Unlock()
	r.refreshes.Wait()
	return nil
}

// Lookup returns the addresses of host, which the caller must not modify. stale is true if they come
// from an earlier query. timeout is the caller's time for resolving and connecting, or 0 for no limit.
func (r *Resolver) Lookup(ctx context.Context, host string, timeout time.Duration) (addrs []netip.Addr, stale bool, err error) {
	return r.lookup(ctx, host, timeout, false)
}

func (r *Resolver) lookup(ctx context.Context, host string, timeout time.Duration, watches bool) (addrs []netip.Addr, stale bool, err error) {
	n, done, wait := r.startRefresh(host, timeout, watches)
	if n == nil {
		addrs, err = r.query(ctx, host, false)
		if err == nil {
			r.add(host, addrs, watches)
		}
		return addrs, false, err
	}
	select {
	case <-done:
	case <-time.After(wait):
	case <-ctx.Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if n.losesAddresses(n.err) {
		return nil, false, n.err
	}
	return n.addrs, n.err != nil || n.pending == done, nil
}

// startRefresh ensures that a query for host is in progress, and returns how long to wait for it. n is
// nil if host has no addresses, or if Run has ended.
func (r *Resolver) startRefresh(host string, timeout time.Duration, watches bool) (n *name, done chan struct{}, wait time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n = r.names[host]
	if n == nil || r.ctx.Err() != nil {
		return nil, nil, 0
	}
	n.watched = n.watched || watches
	if n.pending == nil {
		n.pending = make(chan struct{})
		n.queriedAt = time.Now()
		r.refreshes.Go(func() { r.refresh(host, n) })
	}
	if n.failedWithin(queryTimeout) {
		return n, n.pending, 0
	}
	wait = maxWait
	if timeout > 0 {
		wait = min(wait, timeout/waitDivisor)
	}
	return n, n.pending, wait - time.Since(n.queriedAt)
}

// losesAddresses applies rule 2 to the error of a query.
func (n *name) losesAddresses(err error) bool {
	awaitsFirstCheck := time.Since(n.restoredAt) < queryTimeout
	return isGone(err) || isServerFailure(err) && !n.watched && !awaitsFirstCheck
}

func (n *name) failedWithin(d time.Duration) bool { return n.err != nil && time.Since(n.failedAt) < d }

// refresh queries host, and stores the result in n.
func (r *Resolver) refresh(host string, n *name) {
	ctx, cancel := context.WithTimeout(r.ctx, queryTimeout)
	defer cancel()
	addrs, err := r.query(ctx, host, false)
	if isGone(err) {
		// Package net also reports this if the query with the right search domain has failed, and the
		// bare name does not exist. Strict queries are not the default, because some servers fail all
		// AAAA queries.
		addrs, err = r.query(ctx, host, true)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		n.addrs = addrs
	case n.losesAddresses(err):
		delete(r.names, host)
	default:
		if n.err == nil {
			n.failingSince = n.queriedAt
		}
		n.failedAt = time.Now()
	}
	n.err = err
	close(n.pending)
	n.pending = nil
}

// noteDialFailed applies rule 2 after a failed connection to the addresses of host.
func (r *Resolver) noteDialFailed(host string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.names[host]; n != nil && isServerFailure(n.err) {
		delete(r.names, host)
	}
}

// Addresses returns the last addresses of all names, for the next process.
func (r *Resolver) Addresses() map[string][]netip.Addr {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make(map[string][]netip.Addr, len(r.names))
	for host, n := range r.names {
		all[host] = n.addrs
	}
	return all
}

// Restore takes over the Addresses of the previous process.
func (r *Resolver) Restore(all map[string][]netip.Addr) {
	for host, addrs := range all {
		r.add(host, addrs, false)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.names {
		n.restoredAt = time.Now()
	}
}

// add stores the first addresses of host.
func (r *Resolver) add(host string, addrs []netip.Addr, watched bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.names[host] != nil {
		return // a concurrent call was first
	}
	if len(r.names) >= maxNames {
		delete(r.names, r.leastRecent())
	}
	r.names[host] = &name{addrs: addrs, watched: watched, queriedAt: time.Now()}
}

// leastRecent returns the name that was queried longest ago. The caller holds mu.
func (r *Resolver) leastRecent() (oldest string) {
	var at time.Time
	for host, n := range r.names {
		if oldest == "" || n.queriedAt.Before(at) {
			oldest, at = host, n.queriedAt
		}
	}
	return oldest
}

func isGone(err error) bool {
	e, ok := errors.AsType[*net.DNSError](err)
	return ok && e.IsNotFound
}

// isServerFailure reports whether a server has answered with an error code. Package net has no field for that.
func isServerFailure(err error) bool {
	e, ok := errors.AsType[*net.DNSError](err)
	return ok && e.Err == "server misbehaving"
}
