package play

import (
	"math"
	"slices"

	"roost/sim/scenes/scene"
)

// The defaults of the platforms, in seconds.
const (
	stopGrace      = 30  // Kubernetes' terminationGracePeriodSeconds and ECS's stopTimeout
	endpointLag    = 0.3 // from a pod's SIGTERM until its balancers have the change; assumed
	ecsReplaceLag  = 15  // from a task's start until the scheduler drains an old one; assumed
	ecsDeregister  = 300 // the deregistration delay of a target group
	nomadKill      = 5   // kill_timeout
	nomadMinHealth = 10  // min_healthy_time
)

// serving returns the listed nodes that nobody has begun to take out.
func (w *world) serving() []*node {
	return slices.DeleteFunc(slices.Clone(w.listed), func(n *node) bool { return n.leaving })
}

func (w *world) add(count int) {
	for range count {
		w.join(w.newNode())
	}
	w.balancers.listChanged()
}

func (w *world) join(n *node) {
	w.logf("* n%d joins", n.number)
	n.draining = false
	n.leaving = false
	n.stopped = false
	w.start(n)
	w.listed = append(w.listed, n)
}

func (w *world) drain(n *node) {
	w.logf("* n%d drains", n.number)
	n.leaving = true
	n.draining = true
	w.balancers.listChanged()
}

func (w *world) unlist(n *node) {
	w.logf("* n%d is removed", n.number)
	w.listed = slices.DeleteFunc(w.listed, func(other *node) bool { return other == n })
	w.balancers.listChanged()
}

// retire drains a node for a time, stops it, removes it, and calls done.
func (w *world) retire(n *node, drainFor, grace float64, done func()) {
	w.drain(n)
	w.after(drainFor, func() {
		w.terminate(n, grace, func() {
			w.unlist(n)
			done()
		})
	})
}

func (w *world) happen(e scene.Event) {
	w.logf("* %+v", e)
	all := w.serving()
	if len(all) == 0 {
		return
	}
	first := int(e.Pick * float64(len(all)))
	nodes := slices.Concat(all[first:], all[:first])[:e.Affected(len(all))]
	switch e.Action {
	case scene.Add:
		w.add(len(nodes))
	case scene.Grow:
		w.after(e.Gap, func() { w.add(int(math.Ceil(float64(w.Scene.Nodes) * (e.Size - 1)))) })
	case scene.Remove:
		if len(all) > 1 {
			w.retire(nodes[0], e.For, stopGrace, func() {})
		}
	case scene.Rollout:
		w.roll(e, nodes)
	case scene.Crash, scene.Vanish:
		for _, n := range nodes {
			w.crash(n, e.For, e.Action == scene.Vanish)
		}
	case scene.Pause, scene.Isolate:
		for _, n := range nodes {
			w.cutOff(n, e.For)
		}
	case scene.Flap:
		for _, n := range nodes {
			w.flap(n, e)
		}
	case scene.Replace:
		for _, n := range nodes {
			w.replace(n, e.For)
		}
	case scene.Slow, scene.Hang, scene.Stall, scene.Fail, scene.Checks:
		for _, n := range nodes {
			if p := n.process; p != nil {
				p.suffer(e, 1)
				w.after(e.For, func() { p.suffer(e, -1) })
			}
		}
	}
}

// replace lets a node's machine die. After a delay, an operator adds another node and removes that one.
func (w *world) replace(n *node, delay float64) {
	w.crash(n, math.Inf(1), true)
	w.after(delay, func() {
		if !n.leaving {
			n.leaving = true
			w.add(1)
			w.unlist(n)
		}
	})
}

// suffer begins a fault if sign is 1, and ends it if sign is -1.
func (p *process) suffer(e scene.Event, sign int) {
	switch e.Action {
	case scene.Slow:
		p.slow *= math.Pow(e.Size, float64(sign))
	case scene.Fail:
		p.failing += float64(sign) * e.Size
	case scene.Checks:
		p.unready += sign
	case scene.Stall:
		p.stalled += sign
		fallthrough
	case scene.Hang:
		p.hung += sign
		p.work()
	}
}

// roll replaces those of the old nodes that still serve.
func (w *world) roll(e scene.Event, old []*node) {
	old = slices.DeleteFunc(old, func(n *node) bool { return n.leaving })
	if len(old) == 0 {
		return
	}
	n := old[0]
	next := func() { w.roll(e, old[1:]) }
	switch e.Variant {
	case scene.Kubernetes:
		w.rollDeployment(e.For, old)
	case scene.ECS: // minimumHealthyPercent 100, maximumPercent 200
		for _, n := range old {
			n.leaving = true
			w.after(e.For*w.startFactor(n), func() {
				w.add(1)
				w.after(ecsReplaceLag, func() { w.retire(n, ecsDeregister, stopGrace, func() {}) })
			})
		}
	case scene.Nomad: // max_parallel 1, no canary and no shutdown_delay
		w.retire(n, 0, nomadKill, func() {
			w.after(e.For, func() {
				w.add(1)
				w.after(nomadMinHealth, next)
			})
		})
	case scene.Recreate:
		for _, n := range old {
			w.terminate(n, stopGrace, func() {
				w.after(e.For*w.startFactor(n), func() {
					n.stopped = n.leaving
					w.start(n)
				})
			})
		}
	case scene.AddFirst:
		n.leaving = true
		w.add(1)
		w.after(e.Gap, func() { w.retire(n, e.For, stopGrace, next) })
	case scene.Restart:
		w.retire(n, min(e.Gap, e.For), stopGrace, func() {
			w.after(e.For, func() {
				w.join(n)
				w.balancers.listChanged()
				w.after(e.Gap, next)
			})
		})
	}
}

// startFactor varies the time that the replacement of a node takes to start.
func (w *world) startFactor(n *node) float64 {
	return 0.8 + 0.4*float64(mix(w.Seed<<24+uint64(n.number))%1000)/1000
}

// rollDeployment replaces pods with a maxSurge and a maxUnavailable of 25 %, and without a preStop hook.
// Each pod that becomes ready lets one old pod stop, and that lets the next new one start.
func (w *world) rollDeployment(startTime float64, old []*node) {
	for _, n := range old {
		n.leaving = true
	}
	started := 0
	stopped := 0
	stop := func() {
		if stopped == len(old) {
			return
		}
		n := old[stopped]
		stopped++
		w.after(endpointLag, func() { w.drain(n) })
		w.terminate(n, stopGrace, func() { w.after(endpointLag, func() { w.unlist(n) }) })
	}
	var start func()
	start = func() {
		if started == len(old) {
			return
		}
		started++
		w.after(startTime*w.startFactor(old[started-1]), func() {
			w.add(1)
			stop()
			start()
		})
	}
	unavailable := len(old) / 4
	surge := (len(old) + 3) / 4
	for range unavailable {
		stop()
	}
	for range unavailable + surge {
		start()
	}
}
