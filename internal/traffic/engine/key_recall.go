package engine

import (
	"time"

	"roost/internal/core"
)

// The next request of a session may reach this balancer within milliseconds of a response through
// another one. That balancer may know the session, or the session's node, before this one does. So
// such a request waits until the others have been asked, or until a newer table has arrived.

// Recaller asks other balancers for sessions. Its methods must not block.
type Recaller interface {
	// HasOthers reports whether there is another balancer or process to ask.
	HasOthers() bool
	// Recall calls done from another goroutine, once the pool's memory has all that the others know
	// about the key, or after the timeout. An upgrade extends that to a few seconds. It returns false
	// instead if too many keys are waiting.
	Recall(pool core.PoolID, key core.KeyHash, timeout time.Duration, done func()) bool
}

const (
	// awaitNodeFor is how long a request waits for a table that has its session's node. A new table
	// usually reaches all balancers within a tenth of that.
	awaitNodeFor   = 2 * time.Second
	awaitNodeEvery = 20 * time.Millisecond
)

// awaitSession handles KeyUnknown and NodeUnknown. It reports whether the exchange now
// waits. Otherwise the next choice is final.
func (l *loop) awaitSession(ex *exchange, obstacle core.Obstacle, input []byte) bool {
	others := l.engine.opts.Recaller
	switch {
	case others == nil || !others.HasOthers():
		ex.Key.Recall = false
		ex.Key.AwaitNode = false
		return false
	case obstacle == core.KeyUnknown:
		ex.Key.Recall = false
		l.recall(ex, input)
		return true
	case ex.Waited(l.now) >= awaitNodeFor:
		ex.Key.AwaitNode = false
		return false
	default:
		ex.phase = phaseUnknownNode
		l.arm(ex.client, awaitNodeEvery)
	}
	l.saveInput(ex.client, input)
	return true
}

func (l *loop) recall(ex *exchange, input []byte) {
	resume := l.suspend(ex, phaseRecall, input)
	done := func() { resume(func([]byte) { l.chooseAgain(ex) }) }
	if !l.engine.opts.Recaller.Recall(ex.Pool.ID, ex.Key.Hash, ex.RecallTimeout(), done) {
		l.chooseAgain(ex)
	}
}

// chooseAgain ends a wait of awaitSession.
func (l *loop) chooseAgain(ex *exchange) {
	ex.phase = phaseStarting
	ex.Refresh(l.engine.opts.Snapshot.Load())
	l.attempt(ex, l.input(ex.client))
}
