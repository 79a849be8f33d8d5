// Package basicauth checks the credentials of HTTP basic authentication (RFC 7617) against htpasswd
// files.
//
// A bcrypt hash takes milliseconds to seconds, so an event loop only calls [Checker.Known], which
// neither locks nor allocates. It passes other credentials to [Checker.Check], whose workers hash them.
package basicauth

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/bcrypt"
)

// Verdict is the outcome of a check.
type Verdict uint8

const (
	Missing     Verdict = iota // the request has no well-formed credentials
	Wrong                      // the user is unknown, or the password is wrong
	Busy                       // too many checks are waiting
	Unavailable                // the file cannot be read
	Granted
)

// Result is the result of a check.
type Result struct {
	Verdict Verdict
	User    string // set if the verdict is Granted
}

// Request holds the input of a check. The Checker does not retain Authorization.
type Request struct {
	File          string // one of the names that were passed to Load
	Authorization string // the value of that header field
	Client        netip.Addr
}

// Options configures a Checker.
type Options struct {
	Log     *slog.Logger
	Workers int // how many passwords are hashed at once; at least 1
	// Starting, if not nil, is called before the workers start, which they do for the first file.
	Starting func(workers int)
	// Read, if not nil, rereads a file with read. It can return inUse in place of a half-written file.
	Read func(name string, read func(string) ([]byte, error), inUse []byte, list bool) ([]byte, error)
}

// Checker checks credentials. Create it with New. It is safe for concurrent use.
type Checker struct {
	opts    Options
	compare func(hash, password []byte) error
	cpuTime func() time.Duration // of the calling worker, from any origin
	queue   *queue

	files  atomic.Pointer[map[string]*file]
	loadMu sync.Mutex    // serializes changes to files
	cache  *cache        // set before the first file is stored
	needed chan struct{} // closed at the same time
}

// New returns a Checker without files.
func New(opts Options) *Checker {
	c := &Checker{opts: opts, compare: bcrypt.CompareHashAndPassword, cpuTime: threadTime, queue: newQueue(), needed: make(chan struct{})}
	c.files.Store(&map[string]*file{})
	return c
}

// Known returns the result for r if that needs no hashing. Otherwise ok is false.
func (c *Checker) Known(r Request) (_ Result, ok bool) {
	f := c.readable(r.File)
	if f == nil {
		return Result{Verdict: Unavailable}, true
	}
	var buf [maxCredentials]byte
	name, password, ok := parseCredentials(&buf, r.Authorization)
	if !ok {
		return Result{Verdict: Missing}, true
	}
	user := f.byName[string(name)]
	if c.cache.has(c.cache.digest(name, user.Hash, password, networkOf(r.Client))) && user.Name != "" {
		return Result{Granted, user.Name}, true
	}
	return Result{}, false
}

// Check calls done with the result for r, exactly once. done must not block. It may be called before
// Check returns, and otherwise within maxWait plus the time of a hash and its pause.
func (c *Checker) Check(r Request, done func(Result)) {
	if result, ok := c.Known(r); ok {
		done(result)
		return
	}
	var buf [maxCredentials]byte
	name, password, _ := parseCredentials(&buf, r.Authorization)
	client := networkOf(r.Client)
	id := jobID{r.File, c.cache.digest(name, "", password, client)}
	c.queue.add(id, client, name, password, done)
}

// Run hashes passwords until ctx is done. Checks then get the verdict Busy.
func (c *Checker) Run(ctx context.Context) {
	defer c.queue.close()
	select {
	case <-ctx.Done():
		return
	case <-c.needed:
	}
	if c.opts.Starting != nil {
		c.opts.Starting(c.opts.Workers)
	}
	var workers sync.WaitGroup
	for range c.opts.Workers {
		workers.Go(func() { c.work(ctx) })
	}
	workers.Wait()
}
