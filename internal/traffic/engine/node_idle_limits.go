package engine

import (
	"cmp"
	"slices"
	"time"
)

// Idle HTTP/1.1 connections have two limits, and neither depends on the number of loops. A node's limit
// is exact. The budget of the process spares connections that are in regular use: a loop cannot use those
// of another, so a busy balancer with many loops and nodes would otherwise dial for most requests.

const (
	// idleBudget is the number of idle connections, besides one per loop and node in use, above which
	// those unused for idleBudgetGrace are closed.
	idleBudget      = 1024
	idleBudgetGrace = 2 * time.Second
	// reclaimAfter is the idle time after which a connection yields its place to another loop. It is
	// also the least interval between two rounds of reclaimIdle.
	reclaimAfter = 250 * time.Millisecond
)

// makeIdleRoom closes connections of conns until their node is within its limit, and reports whether
// that has sufficed. The oldest go first, because they may be too old for a POST.
func (l *loop) makeIdleRoom(conns *idleConns, limit int) bool {
	if len(conns.list) < limit { // other loops or ports have the rest
		conns.wanted++
		conns.live.IdleWanted.Add(1)
		if l.engine.idleReclaim.dueEvery(l.now, reclaimAfter) {
			for _, o := range l.engine.loops {
				if o.stats.idleNodeConns.Load() > 0 {
					o.post((*loop).reclaimIdle)
				}
			}
		}
	}
	for int(conns.live.Idle.Load()) > limit {
		if len(conns.list) == 0 {
			return false
		}
		l.close(conns.list[0])
	}
	return true
}

// reclaimIdle closes an unused connection for each that had no room elsewhere. Otherwise a loop whose
// clients have left would occupy a node's whole limit until the idle timeout.
func (l *loop) reclaimIdle() {
	for conns := range l.allIdle {
		wanted := conns.live.IdleWanted.Load()
		for n := wanted - conns.wanted; n > 0 && len(conns.list) > 0 && l.idleTime(conns.list[0]) >= reclaimAfter; n-- {
			l.close(conns.list[0])
		}
		conns.wanted = wanted
	}
}

// trimIdle enforces the budget of the process, assuming that all loops use as many nodes as this one.
// The last connection to a node is closed only for lack of descriptors or memory.
func (l *loop) trimIdle() {
	e := l.engine
	var elsewhere int64
	for _, o := range e.loops {
		if o != l {
			elsewhere += o.stats.idleNodeConns.Load()
		}
	}
	// Growth leaves half of the descriptors free, because a loop cannot close another's connections.
	half := e.descriptors.usable / 2
	room := min(half-e.descriptors.open.Load()+elsewhere+l.idleCount, cmp.Or(e.opts.Memory, 1<<30)/2/connectionMemory)
	affordable := min(half, max(idleBudget, room))
	budget := int64(idleBudget)
	for conns := range l.allIdle {
		budget += int64(min(len(conns.list), 1) * len(e.loops))
	}
	l.trimIdleTo(min(budget, affordable), elsewhere, 1)
	l.trimIdleTo(affordable, elsewhere, 0)
}

// trimIdleTo closes the loop's oldest idle connections while the process is over budget, but spares the
// newest keep of each node. Loops may do so at the same time, so none goes below an equal share.
func (l *loop) trimIdleTo(budget, elsewhere int64, keep int) {
	excess := min(elsewhere+l.idleCount-budget, l.idleCount-budget/int64(len(l.engine.loops)))
	if excess <= 0 {
		return
	}
	all := make([]*conn, 0, l.idleCount)
	for conns := range l.allIdle {
		all = append(all, conns.list[:max(len(conns.list)-keep, 0)]...)
	}
	slices.SortFunc(all, func(a, b *conn) int { return cmp.Compare(a.idleSince, b.idleSince) })
	for _, node := range all[:min(int(excess), len(all))] {
		if l.idleTime(node) >= idleBudgetGrace {
			l.close(node)
		}
	}
}

// allIdle yields the loop's pools of idle connections.
func (l *loop) allIdle(yield func(*idleConns) bool) {
	for _, byNode := range []idleByNode{l.idleConns, l.relayedConns} {
		for _, ports := range byNode {
			for _, conns := range ports {
				if !yield(conns) {
					return
				}
			}
		}
	}
}
