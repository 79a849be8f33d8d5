package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	faultKeys      = 12 // of each pool
	firstFaultName = "first.test"
)

func faultPools() []string {
	return []string{"web", "rooms", "strict", "chat", "calm", "agents", "sessions", "tenants"}
}

// A symptom is an effect of a fault that clients or operators notice.
type symptom int

const (
	anyFailure        symptom = iota
	refusedConnection         // by a balancer that is starting
	strictRefusal             // a 503 in the pool with "strict: true"
	ownerFailure              // an error status in a pool whose keys n1 can own
	movedConversation         // a remembered key reaches another node
	statefulFailure           // an error status in a pool with n4
	movedSession              // a session reaches another node
	movedTenant               // a tenant reaches another node
	movedAgentKey             // a key reaches the node of another agent
	refusedEdit               // a 5xx from the API
	movedCalmKey              // a key moves in the pool without edits or failing nodes; never allowed
)

// An allowance is a period in which the documentation allows a symptom.
type allowance struct {
	symptom symptom
	machine *faultMachine // nil for all
	ended   time.Time     // zero while it lasts
}

// faultTraffic sends requests to the balancers, and reports each symptom that has no allowance.
type faultTraffic struct {
	c      *faultCluster
	client *http.Client

	mu         sync.Mutex // guards the fields below
	serving    []*faultMachine
	allowances []*allowance
	homes      map[string]string // the nodes of keys that must not move, by path
	violations map[string]int    // by kind, in this round
	round      int
	sent       int
	failed     int
}

func newFaultTraffic(c *faultCluster) *faultTraffic {
	transport := &http.Transport{
		DialContext:       c.site.hosts["client"].dial,
		DisableKeepAlives: true, // so that the transport retries nothing
		TLSClientConfig:   &tls.Config{ServerName: firstFaultName, RootCAs: c.authority.Roots},
	}
	return &faultTraffic{c: c, client: &http.Client{Transport: transport}, homes: map[string]string{}, violations: map[string]int{}}
}

// start sends requests to the balancers that serve clients, until the test ends.
func (f *faultTraffic) start() {
	l := startLoad(f.c.t, 60, func(ctx context.Context, c *call) { f.send(ctx, f.pick(), c) })
	context.AfterFunc(f.c.t.Context(), l.cancel)
}

// focus sends additional requests to one balancer during an action and shortly after it, to reveal brief gaps.
func (f *faultTraffic) focus(m *faultMachine, action func()) {
	l := startLoad(f.c.t, 200, func(ctx context.Context, c *call) { f.send(ctx, m, c) })
	action()
	l.begun(f.c.t, 100)
	l.finish(f.c.t)
}

// targets returns the balancers that clients use.
func (f *faultTraffic) targets() []*faultMachine {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.serving)
}

func (f *faultTraffic) setTargets(machines []*faultMachine) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.serving = slices.Clone(machines)
}

func (f *faultTraffic) pick() *faultMachine {
	targets := f.targets()
	return targets[rand.IntN(len(targets))]
}

// withdraw directs clients away from a balancer until back is called. Its requests in flight may fail.
func (f *faultTraffic) withdraw(m *faultMachine) (back func()) {
	f.setTargets(slices.DeleteFunc(f.targets(), func(other *faultMachine) bool { return other == m }))
	f.allow(anyFailure, m)()
	return func() { f.setTargets(append(f.targets(), m)) }
}

// allow permits a symptom at one balancer, or at all if m is nil, for requests that begin before end or endRound is called.
func (f *faultTraffic) allow(s symptom, m *faultMachine) (end func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	a := &allowance{symptom: s, machine: m}
	f.allowances = append(f.allowances, a)
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		a.ended = time.Now()
	}
}

// endRound ends all allowances, and logs the round's figures.
func (f *faultTraffic) endRound() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, a := range f.allowances {
		if a.ended.IsZero() {
			a.ended = time.Now()
		}
	}
	f.c.logf("%d requests, %d failed; violations: %v", f.sent, f.failed, f.violations)
	f.round++
	f.sent = 0
	f.failed = 0
	clear(f.violations)
}

// path returns the path of a key. Each round has new sessions, because those that have left a node do not return to it.
func (f *faultTraffic) path(pool string, key int) string {
	if pool != "sessions" {
		return fmt.Sprintf("/%s/k%d", pool, key)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return fmt.Sprintf("/%s/k%d-%d", pool, key, f.round)
}

// send requests a random key.
func (f *faultTraffic) send(ctx context.Context, m *faultMachine, c *call) {
	pools := faultPools()
	c.key = rand.IntN(faultKeys)
	f.sendTo(ctx, m, pools[c.n%len(pools)], c)
}

// sendTo makes one request, and judges its result.
func (f *faultTraffic) sendTo(ctx context.Context, m *faultMachine, pool string, c *call) {
	path := f.path(pool, c.key)
	scheme := "http"
	if c.n%7 == 0 {
		scheme = "https"
	}
	exchange(ctx, f.client, scheme+"://"+m.ip+path, nil, c)
	if f.c.t.Context().Err() != nil {
		return // the cluster is being taken down
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.sent++
	if c.failed() {
		f.failed++
		if !f.failureAllowed(m, pool, c) {
			f.report(fmt.Sprintf("status %d in pool %s", c.status, pool), m, c, fmt.Sprintf("%s: %v", scheme, c.err))
		}
		return
	}
	move, stays := map[string]symptom{
		"chat": movedConversation, "agents": movedAgentKey, "calm": movedCalmKey, "sessions": movedSession, "tenants": movedTenant,
	}[pool]
	switch home := f.homes[path]; {
	case !stays:
	case f.allowed(move, m, c):
		delete(f.homes, path)
	default:
		if home != "" && home != c.node {
			f.report("moved key in pool "+pool, m, c, fmt.Sprintf("from %s to %s (%s)", home, c.node, c.why))
		}
		f.homes[path] = c.node
	}
}

// visitStatefulKeys requests every session and tenant, because the random load may miss a key before or after a short fault.
func (f *faultTraffic) visitStatefulKeys() {
	for key := range faultKeys {
		for _, pool := range []string{"sessions", "tenants"} {
			f.sendTo(f.c.t.Context(), f.pick(), pool, &call{n: key, key: key, begin: time.Now()})
		}
	}
}

func (f *faultTraffic) failureAllowed(m *faultMachine, pool string, c *call) bool {
	return f.allowed(anyFailure, m, c) ||
		(errors.Is(c.err, syscall.ECONNREFUSED) && f.allowed(refusedConnection, m, c)) ||
		(pool == "strict" && c.status == http.StatusServiceUnavailable && f.allowed(strictRefusal, m, c)) ||
		((pool == "strict" || pool == "rooms") && c.status >= 500 && f.allowed(ownerFailure, m, c)) ||
		((pool == "sessions" || pool == "tenants") && c.status >= 500 && f.allowed(statefulFailure, m, c))
}

func (f *faultTraffic) allowedNow(s symptom, m *faultMachine) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.allowed(s, m, &call{begin: time.Now()})
}

// allowed is called when a request ends, so every allowance has begun before that.
func (f *faultTraffic) allowed(s symptom, m *faultMachine, c *call) bool {
	return slices.ContainsFunc(f.allowances, func(a *allowance) bool {
		return a.symptom == s && (a.machine == nil || a.machine == m) && (a.ended.IsZero() || c.begin.Before(a.ended))
	})
}

// report fails the test, and prints the first violations of each kind.
func (f *faultTraffic) report(kind string, m *faultMachine, c *call, detail string) {
	f.violations[kind]++
	if f.violations[kind] <= 2 {
		f.c.errorf("%s: key k%d at %s, after %v: %s", kind, c.key, m.name, time.Since(c.begin).Round(time.Millisecond), detail)
	}
}
