package play

import (
	"cmp"
	"math"
	"slices"

	"roost/sim/scenes/scene"
)

// Recovery: 30 s after the last fault has ended, a pool with enough capacity loses no more calls than in the same scene
// without the fault. Calls do not count if no balancer could have saved them:
//
//   - Nearly all workers were busy, as with a backlog inside the nodes, or the clients' retries would have kept them so.
//   - All workers were busy at the node of the call's state, which had no more keys than usual.
//   - Most slots of limits.in_flight were taken by the cold starts of keys that no node had.
//   - The client would not wait for a cold start, and some node has started empty.

const (
	recoveryTime = 30
	saturated    = 0.9  // share of the workers
	crowded      = 1.25 // times the usual number of sessions
)

type recoveryCheck struct {
	partlyDown        float64           // seconds for which some nodes were well, and others not
	allDown           float64           // seconds for which no node listened
	firstParts        map[*node]float64 // of the sessions, before the faults
	lostAtCrowdedNode float64           // calls whose busy node had more than its share of the sessions
	fullAt            map[*node]float64 // when all its workers were last busy
	allBusyAt         float64           // when nearly all workers of the pool were last busy
	saturatedAt       float64           // likewise, or when retries or cold starts would have kept them so
	unavoidable       int               // cold starts under way
}

// faultsEnd returns when the last event has ended.
func (o *observer) faultsEnd() (end float64) {
	for _, e := range o.Scene.Events {
		end = max(end, e.At+e.For)
	}
	for _, n := range o.listed {
		if !n.listens() {
			return max(end, o.now)
		}
		end = max(end, n.process.began)
	}
	return end
}

func (o *observer) sampleWorkers() {
	r := &o.recovery
	var well, running int
	for _, n := range o.listed {
		if o.historyOf(n).unwellAt < o.now {
			well++
		}
		if n.listens() {
			running += n.process.running
		}
		if n.listens() && n.process.running == o.Scene.Workers {
			r.fullAt[n] = o.now
		}
	}
	// A process that has outlived its fault may need long for its backlog.
	hasBacklog := func(n *node) bool {
		h := o.historyOf(n)
		return n.listens() && n.process.began == 0 && h.unwellAt == o.now && h.unwellFrom < o.faultsEnd()
	}
	faultLasts := o.now <= o.faultsEnd() || slices.ContainsFunc(o.listed, hasBacklog)
	if well > 0 && well < len(o.listed) && faultLasts {
		r.partlyDown += sampleEvery
	}
	if !slices.ContainsFunc(o.listed, (*node).listens) {
		r.allDown += sampleEvery
	}
	workers := float64(len(o.listed) * o.Scene.Workers)
	if float64(running) >= saturated*workers {
		r.allBusyAt = o.now
	}
	if r.allBusyAt == o.now || o.demand() > workers {
		r.saturatedAt = o.now
	}
}

// demand returns the number of workers that the latest tries would keep busy.
func (o *observer) demand() float64 {
	const seconds = 5
	first, _ := slices.BinarySearchFunc(o.tries, o.now-seconds, func(t *try, at float64) int { return cmp.Compare(t.sentAt, at) })
	return float64(len(o.tries)-first) * o.Scene.Service / seconds
}

// noteColdStart is called when a process begins a cold start.
func (o *observer) noteColdStart(p *process, key int) {
	hasKey := func(n *node) bool {
		if n.process == nil || n.process == p {
			return false
		}
		_, cached := n.process.readyAt[key]
		return cached || n.process.idle[key] > 0
	}
	if p.began == 0 || o.Scene.InFlight == 0 || slices.ContainsFunc(o.listed, hasKey) {
		return
	}
	r := &o.recovery
	r.unavoidable++
	o.after(o.Scene.ColdWait, func() { r.unavoidable-- })
	if slots := o.Scene.InFlight * o.Scene.Balancers * len(o.listed); 2*r.unavoidable > slots {
		r.saturatedAt = o.now
	}
}

// noteLoss finds out whether a call has failed for lack of capacity.
func (o *observer) noteLoss(t *try) {
	r := &o.recovery
	if t.succeeded || t.isRepeated || t.at < o.faultsEnd()+recoveryTime {
		return
	}
	at := t.node()
	if t.user == nil || at == nil {
		t.lackedCapacity = r.saturatedAt >= min(t.began, o.now-1)
		return
	}
	switch isFull := r.fullAt[at] >= min(t.began, o.now-1); {
	case r.allBusyAt >= min(t.began, o.now-1):
		t.lackedCapacity = true
	case isFull && o.isCrowded(at):
		r.lostAtCrowdedNode++
	case isFull:
		t.lackedCapacity = true
	}
}

// isCrowded reports whether a node has clearly more sessions than its share, and than before the faults.
func (o *observer) isCrowded(n *node) bool {
	usual := max(1/float64(len(o.listed)), o.recovery.firstParts[n])
	return o.Scene.Kind != scene.Tenants && o.partsOfSessions()[n] > crowded*usual
}

func (o *observer) partsOfSessions() map[*node]float64 {
	parts := map[*node]float64{}
	var all float64
	for key := range o.Scene.Keys {
		if u := o.users[userAt(&o.Scene, key, o.now)]; u != nil && u.process != nil {
			all++
			parts[u.process.node]++
		}
	}
	for n := range parts {
		parts[n] /= all
	}
	return parts
}

func (o *observer) checkRecovery() error {
	from := o.faultsEnd() + recoveryTime
	lost, calls := o.lostFrom(from, o.hasEmptyNode())
	if !exceedsChance(lost, 0, calls) {
		return nil
	}
	sound := o.Run
	sound.Scene.Events = nil
	twin := newWorld(sound, nil)
	if err := twin.play(); err != nil {
		return err
	}
	if usual, _ := twin.lostFrom(from, o.hasEmptyNode()); exceedsChance(lost, usual, calls) {
		o.violate(Recovery, o.exceptionForRecovery(lost), "%.0f of %.0f calls since %.0f s are lost, and %.0f without the faults", lost, calls, from, usual)
	}
	return nil
}

// hasEmptyNode reports whether a process has started during the faults.
func (o *observer) hasEmptyNode() bool {
	return slices.ContainsFunc(o.listed, func(n *node) bool { return n.process != nil && n.process.began > scene.CountsFrom })
}

// exceedsChance reports whether a run has lost noticeably more calls than another: two points, and three standard deviations.
func exceedsChance(lost, usual, calls float64) bool {
	return lost-usual > max(0.02*calls, 3*math.Sqrt(lost+usual))
}

func (w *world) lostFrom(from float64, hasEmptyNode bool) (lost, calls float64) {
	for i := range w.calls {
		c := &w.calls[i]
		waitsForColdStart := c.patience > c.work*(1+w.Scene.ColdWork)+w.Scene.ColdWait
		if c.counts() && c.at >= from && (waitsForColdStart || !hasEmptyNode) {
			calls++
			if !c.succeeded && !c.lackedCapacity {
				lost++
			}
		}
	}
	return lost, calls
}
