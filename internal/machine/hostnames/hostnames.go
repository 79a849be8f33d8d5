// Package hostnames resolves the host names of nodes. It is the only cache of their addresses: health checks,
// requests and relays share one Resolver, so that requests reach the machine that has passed the checks.
//
//  1. An address in this process's network of Docker or Podman gets a new connection only if the resolver has just
//     confirmed it, because it soon passes to another container (containers.go).
//  2. Any other answer serves for a few seconds, and for as long as the resolver then fails or is late. A name that is
//     reported not to exist gets no new connections.
//  3. The addresses are dialed in order, each with a head start, and the first connection wins. Those that have
//     lately lost such a race come last.
//  4. A connection that was slow to open, or has outlasted its answer, is used only if the name still has its address.
//  5. When a name loses an address, its Generation changes, and older connections get no further requests. That
//     waits while the answers keep changing, because each then has only a part of the addresses. A name that
//     does not exist keeps its open connections, unless it is that of a container.
package hostnames

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"
)

// maxNames bounds the memory for names. The least recently queried name is evicted.
const maxNames = 4096

// Resolver resolves host names. It is safe for concurrent use. Create it with New, and call Run once.
type Resolver struct {
	// query calls the system's resolver. For strict, see [net.Resolver.StrictErrors].
	query      func(ctx context.Context, host string, strict bool) ([]netip.Addr, error)
	resolvConf string          // path of the resolver's configuration
	ctx        context.Context // of all queries
	cancel     context.CancelFunc
	queries    sync.WaitGroup

	answers sync.Map // from a name to its *answer, for readers that must not lock

	mu    sync.Mutex // guards names and its values, and writes to answers
	names map[string]*name
}

// New returns a Resolver that uses the system's resolver.
func New() *Resolver {
	r := &Resolver{query: querySystem, resolvConf: "/etc/resolv.conf", names: map[string]*name{}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// Run waits until ctx is done. It then cancels the background queries, waits for them and returns nil.
func (r *Resolver) Run(ctx context.Context) error {
	<-ctx.Done()
	r.mu.Lock() // so that no query starts during Wait
	r.cancel()
	r.mu.Unlock()
	r.queries.Wait()
	return nil
}

// Cached returns the addresses of host in the order for dialing, or nil if Lookup is needed. It neither locks nor
// allocates. The caller must not modify the result.
func (r *Resolver) Cached(host string) []netip.Addr {
	if a := r.answerFor(host); a != nil && time.Now().Before(a.expiresAt) {
		return a.addrs
	}
	return nil
}

// Generation returns a number that changes when the open connections to host may lead to a machine that the name
// no longer means. It neither locks nor allocates.
func (r *Resolver) Generation(host string) uint32 {
	if a := r.answerFor(host); a != nil {
		return a.generation
	}
	return 0
}

func (r *Resolver) answerFor(host string) *answer {
	stored, _ := r.answers.Load(host)
	a, _ := stored.(*answer)
	return a
}

// Lookup is like Cached, but queries the resolver unless that has just answered. timeout is the caller's time for
// resolving and connecting, or 0 for no limit.
func (r *Resolver) Lookup(ctx context.Context, host string, timeout time.Duration) ([]netip.Addr, error) {
	n, done, wait := r.startQuery(host, timeout)
	if done != nil {
		select {
		case <-done:
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	isLate := done != nil && n.pending == done
	switch {
	case isLate && n.needsAnswer():
		return nil, &net.DNSError{Name: host, Err: "i/o timeout", IsTimeout: true}
	case isLate:
		n.expiresAt = time.Now().Add(freshFor)
		r.publish(n)
	case !n.isUsable():
		return nil, n.err
	}
	return n.ordered(), nil
}

// Unresolved looks up host, and returns its last address if the resolver fails for it. It returns the zero value if
// the name resolves, does not exist, or has never had an address. It is for other programs, which resolve a name only
// when they load their file. Such a program follows no container anyway, so the address of a container is returned too.
func (r *Resolver) Unresolved(ctx context.Context, host string, timeout time.Duration) netip.Addr {
	r.Lookup(ctx, host, timeout) // the name stores the result
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.names[host]; n != nil && n.err != nil && n.exists {
		return n.addrs[0]
	}
	return netip.Addr{}
}

// startQuery ensures that host has a new answer, or that a query is in progress. done is then closed when the
// query ends, and wait is how long to wait for that.
func (r *Resolver) startQuery(host string, timeout time.Duration) (n *name, done chan struct{}, wait time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n = r.nameFor(host)
	switch {
	case n.pending != nil:
	case n.isFresh():
	case r.ctx.Err() != nil:
		n.err = r.ctx.Err()
	default:
		n.pending = make(chan struct{})
		n.queriedAt = time.Now()
		q := question{host: host, last: n.ordered(), isUrgent: n.needsAnswer()}
		r.queries.Go(func() { r.refresh(n, q) })
	}
	return n, n.pending, n.waitTime(timeout)
}

// refresh queries a name, and stores the result.
func (r *Resolver) refresh(n *name, q question) {
	addrs, err := r.resolve(q)
	isContainer := err == nil && inContainerNetwork(r.resolvConf, addrs)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		n.setAddresses(addrs, isContainer)
	}
	n.endQuery(err)
	r.publish(n)
	close(n.pending)
	n.pending = nil
}

// NoteOvertaken records that addresses of host had not responded when a later one connected.
func (r *Resolver) NoteOvertaken(host string, addrs []netip.Addr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.names[host]; n != nil {
		n.noteOvertaken(addrs)
		r.publish(n)
	}
}

// publish updates the answer for n, unless n has been evicted. The caller holds mu.
func (r *Resolver) publish(n *name) {
	if r.names[n.host] == n {
		r.answers.Store(n.host, &answer{addrs: n.ordered(), expiresAt: n.expiresAt, generation: n.generation})
	}
}

// Addresses returns the last addresses of all names, for the next process.
func (r *Resolver) Addresses() map[string][]netip.Addr {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make(map[string][]netip.Addr, len(r.names))
	for host, n := range r.names {
		if n.isUsable() {
			all[host] = n.addrs
		}
	}
	return all
}

// Restore takes over the Addresses of the previous process.
func (r *Resolver) Restore(all map[string][]netip.Addr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for host, addrs := range all {
		if r.names[host] == nil && len(addrs) > 0 {
			r.nameFor(host).setAddresses(addrs, inContainerNetwork(r.resolvConf, addrs))
		}
	}
}

// nameFor returns the entry for host, which it adds if necessary. The caller holds mu.
func (r *Resolver) nameFor(host string) *name {
	if n := r.names[host]; n != nil {
		return n
	}
	if len(r.names) >= maxNames {
		r.evictLeastRecent()
	}
	n := &name{host: host}
	r.names[host] = n
	return n
}

func (r *Resolver) evictLeastRecent() {
	var oldest *name
	for _, n := range r.names {
		if oldest == nil || n.queriedAt.Before(oldest.queriedAt) {
			oldest = n
		}
	}
	delete(r.names, oldest.host)
	r.answers.Delete(oldest.host)
}
