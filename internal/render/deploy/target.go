package deploy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/render"
)

const (
	pollEvery     = 250 * time.Millisecond // poll interval for changes to routes and nodes
	auditEvery    = 5 * time.Second        // poll interval for changes to the file and the program
	firstRetry    = 2 * time.Second        // initial backoff; doubles with each failure
	lastRetry     = 2 * time.Minute
	announceDelay = 5 * time.Second // time for all announcements to arrive once a peer is reachable
	maxNotes      = 100             // limit on the notes in a status
)

// target decides when to update one file. Other goroutines may use only name, path, stop and
// the atomic fields.
type target struct {
	o          *Options
	log        *slog.Logger
	name, path string
	stop       chan struct{}
	shown      atomic.Pointer[core.RenderStatus]
	status     core.RenderStatus
	file       *file // nil until the file is locked

	cfg     *core.Config
	conf    core.Render
	pools   []core.Pool    // pools of cfg, with their current nodes
	wanted  *render.Output // rendered from the above; nil if the template fails
	applied *render.Output // configuration that the program is serving; nil if unknown

	machine             render.Machine // from which wanted was rendered
	inspectedAt         time.Time      // when the certificates were last compared with machine
	resolvedAt          time.Time      // the same for host names
	certificatesChanged atomic.Bool
	rule                atomic.Pointer[challengeRule] // nil until a file is in force
	inForce             atomic.Pointer[[]core.Pool]   // the pools as the program serves them; nil until then

	mayEmptyAt time.Time // when an empty node list may be written; zero if not yet known
	pace       pace
	auditedAt  time.Time
	retryAt    time.Time
	retryPause time.Duration
}

func newTarget(o *Options, r core.Render) *target {
	t := &target{o: o, log: o.Log.With("program", r.Name, "file", r.File), name: r.Name, path: r.File, conf: r, stop: make(chan struct{}),
		status: core.RenderStatus{Name: r.Name, File: r.File}}
	t.show(core.RenderPending, nil)
	return t
}

func (t *target) isFor(r core.Render) bool { return r.Name == t.name && r.File == t.path }

func (t *target) run(ctx context.Context) {
	for began := time.Now(); !t.lock(began); {
		if !t.pause() {
			return
		}
	}
	defer t.file.close()
	for t.pause() {
		// Changes come in bursts, such as a pool and then its nodes, so wait and look again.
		if t.rerender(ctx) {
			if !t.pause() {
				return
			}
			t.rerender(ctx)
		}
		t.step(ctx)
	}
}

// pause sleeps for one poll interval, and reports whether the target should continue.
func (t *target) pause() bool {
	select {
	case <-time.After(min(pollEvery, t.conf.Interval)):
		return true
	case <-t.stop:
		return false
	}
}

// lock locks the file, and rolls back any change that a previous process left unfinished.
func (t *target) lock(began time.Time) bool {
	f, err := openFile(t.path, t.o.State)
	if errors.Is(err, errLocked) && time.Since(began) < t.conf.Timeout {
		return false // during an upgrade, the old process is finishing its change
	}
	if err != nil {
		t.show(core.RenderFailed, err)
		return false
	}
	t.file = f
	if f.restored {
		t.log.Warn("previous process exited during a change; restored the last good file")
	}
	return true
}

// rerender renders the text again if routes, nodes, certificates or host names have changed, and reports
// whether there is a new configuration.
func (t *target) rerender(ctx context.Context) bool {
	cfg := t.o.Config()
	status := t.o.Status()
	i := slices.IndexFunc(cfg.Render, t.isFor)
	if i < 0 || !slices.EqualFunc(cfg.Pools, status.Pools, func(a core.Pool, b core.PoolStatus) bool { return a.ID == b.ID }) {
		return false // a configuration reload is in progress
	}
	t.conf = cfg.Render[i]
	t.setEmptyDeadline(cfg, &status)
	render.TakeDownDead(status.Pools, t.conf.Name)
	inForce := render.WithNodes(cfg, status.Pools)
	sameInput := cfg == t.cfg && slices.EqualFunc(inForce.Pools, t.pools, sameNodes)
	if sameInput && !t.hasNewCertificates(cfg) && !t.namesHaveChanged(ctx) {
		return false
	}
	t.cfg = cfg
	t.pools = inForce.Pools
	t.retryAt = time.Time{}
	thumbprint := t.machine.Automatic.Thumbprint
	t.machine = Inspect(cfg, &t.conf, t.o.Automatic)
	t.inspectedAt = time.Now()
	t.machine.Unresolved = t.findUnresolved(ctx)
	out, err := render.File(&t.conf, inForce, t.machine)
	if err != nil {
		t.wanted = nil
		t.fail(core.RenderFailed, fmt.Errorf("cannot render, so the file is unchanged: %w", err))
		return false
	}
	if t.wanted != nil && bytes.Equal(out.Text, t.wanted.Text) && slices.Equal(out.Notes, t.wanted.Notes) &&
		out.Mark == t.wanted.Mark && thumbprint == t.machine.Automatic.Thumbprint {
		return false
	}
	t.wanted = out
	t.status.Notes = out.Notes[:min(len(out.Notes), maxNotes)]
	if t.status.Problem == "" {
		t.show(core.RenderPending, nil)
	}
	if t.o.Rendered != nil {
		t.o.Rendered(t.name, out.Text)
	}
	return true
}

func sameNodes(a, b core.Pool) bool {
	return slices.EqualFunc(a.Intent.Nodes, b.Intent.Nodes, sameNode)
}

func sameNode(a, b core.Node) bool {
	return a.ID == b.ID && a.Addr == b.Addr && a.Weight == b.Weight && slices.Equal(a.Holds, b.Holds) && maps.Equal(a.Ports, b.Ports)
}

// setEmptyDeadline sets mayEmptyAt, the time from which an empty node list may be written, once the
// node sources and a peer have responded.
func (t *target) setEmptyDeadline(cfg *core.Config, s *core.Status) {
	isOther := func(m core.MemberStatus) bool { return m.Heard && m.ID != s.Members.Self }
	var sources []core.SourceStatus
	for i := range s.Pools {
		sources = append(sources, s.Pools[i].Sources...)
	}
	alone := cfg.Gossip.Listen == ""
	switch {
	case !t.mayEmptyAt.IsZero():
	case t.o.SourcesReady != nil:
		if t.o.SourcesReady() {
			t.mayEmptyAt = time.Now().Add(announceDelay)
		}
	case slices.ContainsFunc(sources, func(s core.SourceStatus) bool { return s.Answered == nil }):
	case alone && len(sources) == 0:
		t.mayEmptyAt = time.Now()
	case alone || slices.ContainsFunc(s.Members.Members, isOther):
		t.mayEmptyAt = time.Now().Add(announceDelay)
	}
}

// step applies or audits the wanted configuration, if either is due.
func (t *target) step(ctx context.Context) {
	switch {
	case t.wanted == nil || time.Now().Before(t.retryAt):
	case t.wanted == t.applied:
		if time.Since(t.auditedAt) >= auditEvery {
			t.audit(ctx)
		}
	case t.mustHold():
		t.show(core.RenderHeld, errors.New("the file keeps its servers: Roost has no nodes yet, and is waiting for cluster members or discovery sources"))
	default:
		t.apply(ctx)
	}
	if t.wanted != nil && t.wanted == t.applied {
		t.inForce.Store(new(t.pools))
	}
}

func (t *target) mustHold() bool {
	mayEmpty := !t.mayEmptyAt.IsZero() && !time.Now().Before(t.mayEmptyAt)
	if mayEmpty || slices.ContainsFunc(t.pools, func(p core.Pool) bool { return len(p.Intent.Nodes) > 0 }) {
		return false
	}
	text, err := t.file.read()
	return err == nil && render.HasServers(&t.conf, text) && !bytes.Equal(text, t.wanted.Text)
}

// succeed records that the wanted configuration is in effect. problem is a non-fatal error, or nil.
func (t *target) succeed(problem error) {
	t.applied = t.wanted
	t.retryPause = 0
	t.auditedAt = time.Now()
	t.publishRule()
	t.show(core.RenderInForce, problem)
}

func (t *target) fail(state string, err error) {
	t.status.Failures++
	t.retryPause = min(max(2*t.retryPause, firstRetry), lastRetry)
	t.retryAt = time.Now().Add(t.retryPause)
	t.show(state, err)
}

// show publishes the status, and logs the problem if it is new.
func (t *target) show(state string, problem error) {
	s := t.status
	if s.State != state {
		s.State = state
		s.Since = time.Now()
	}
	s.Problem = ""
	if problem != nil {
		s.Problem = problem.Error()
	}
	if problem != nil && s.Problem != t.status.Problem {
		t.log.Warn("a rendered file needs attention", "state", state, "problem", problem)
	}
	t.status = s
	t.shown.Store(&s)
}
