package play

import (
	"fmt"
	"io"
	"slices"

	"roost/sim/scenes/scene"
)

// A Promise must hold in every scene. Its check observes the clients, the nodes and the status, and knows no rule of Roost
// beyond the table in docs/reference/failures.md.
type Promise string

const (
	Recovery     Promise = "recovery"      // promise_recovery.go
	NoStranding  Promise = "stranded"      // promise_stranded.go
	NoMove       Promise = "needless move" // promise_moves.go
	NoFalseCalm  Promise = "false calm"    // promise_status.go
	NoFalseAlarm Promise = "false alarm"   // the other half of that promise
)

// Violation is a broken promise.
type Violation struct {
	Promise   Promise
	Exception Exception // empty if none applies
	Detail    string
}

// sampleEvery is the interval at which the observer looks at the nodes.
const sampleEvery = 0.25

// observer checks the promises during a run.
type observer struct {
	*world
	violations []Violation
	histories  map[*node]*history

	recovery recoveryCheck
	stranded strandedCheck
	status   statusCheck
}

// Check plays a run through Roost, and returns the first violation of each promise, and of each of its exceptions.
func Check(r Run, timeline io.Writer) ([]Violation, error) {
	return newWorld(r, timeline).checkPromises()
}

func (w *world) checkPromises() ([]Violation, error) {
	o := &observer{world: w, histories: map[*node]*history{}}
	o.recovery.fullAt = map[*node]float64{}
	o.stranded.runs = map[int]*failureRun{}
	w.observer = o
	w.after(scene.CountsFrom, func() { o.recovery.firstParts = o.partsOfSessions() })
	w.every(sampleEvery, sampleEvery, o.sample)
	w.every(statusEvery, statusEvery, o.checkStatus)
	if err := w.play(); err != nil {
		return nil, err
	}
	err := o.checkRecovery()
	return o.violations, err
}

func (o *observer) sample() {
	for _, n := range o.nodes {
		o.historyOf(n).update(o.world, n)
	}
	o.sampleWorkers()
	o.checkLinks()
}

// tryEnded is called before the user of the try has learned its result.
func (o *observer) tryEnded(t *try) {
	if t.reached != nil {
		o.historyOf(t.reached).noteTry(t)
	}
	o.checkMove(t)
	if t.link == nil {
		o.checkKey(t)
		o.countForStatus(t)
		o.noteLoss(t)
	}
}

func (o *observer) violate(p Promise, e Exception, format string, args ...any) {
	if !slices.ContainsFunc(o.violations, func(v Violation) bool { return v.Promise == p && v.Exception == e }) {
		detail := fmt.Sprintf(format, args...)
		o.logf("! %s: %s", p, detail)
		o.violations = append(o.violations, Violation{p, e, fmt.Sprintf("at %.0f s, %s", o.now, detail)})
	}
}

// node returns the last node that has received the try, or else that of its state, or nil.
func (t *try) node() *node {
	if t.reached == nil && t.holder != nil {
		return t.holder.node
	}
	return t.reached
}
