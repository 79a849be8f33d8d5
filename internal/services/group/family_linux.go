package group

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// family returns the program's first process and all its live descendants, parents before children.
// Orphans are reparented to this process. An orphan belongs to the family if it was seen there
// before, is in one of the family's sessions, or has the group's name in its environment.
func (g *Group) family() (found []process, err error) {
	if g.container {
		return g.inNamespace()
	}
	all, err := readProcesses()
	if err != nil {
		return nil, err
	}
	children := map[int][]process{}
	self := os.Getpid()
	sessions := map[int]bool{g.leader: !g.orphaned} // long after its end, a stranger may have that session
	for _, p := range all {
		children[p.parent] = append(children[p.parent], p)
		if g.knows(p) {
			sessions[p.session] = g.leader != 0 // without a leader, the group has begun no session
		} else if p.pid == g.leader { // the PID was reused, so the leader's session is gone
			delete(sessions, p.pid)
		}
	}
	own, _ := unix.Getsid(0)
	delete(sessions, own) // in case programs run in our own session
	delete(sessions, 0)
	var take func(p process)
	take = func(p process) {
		if g.orphaned && slices.Contains(found, p) {
			return
		}
		if p.isZombie() {
			if p.parent == self && p.pid != g.leader {
				unix.Wait4(p.pid, nil, unix.WNOHANG, nil)
			}
		} else {
			found = append(found, p)
		}
		slices.SortFunc(children[p.pid], func(a, b process) int { return a.pid - b.pid })
		for _, c := range children[p.pid] {
			take(c)
		}
	}
	for _, p := range all {
		isOurs := p.parent == self
		if (isOurs || g.orphaned) && (g.knows(p) || sessions[p.session] || (isOurs && g.marked(p.pid))) {
			take(p)
		}
	}
	known := map[int]uint64{}
	if since, ok := g.known[g.leader]; ok { // keep the leader even after it exits
		known[g.leader] = since
	}
	g.known = known
	for _, p := range found {
		g.known[p.pid] = p.since
	}
	return found, nil
}

// Marked returns the processes, whoever started them, whose environment names a group with the given prefix.
func Marked(prefix string) (*Group, error) {
	all, err := readProcesses()
	if err != nil {
		return nil, err
	}
	known := map[int]uint64{}
	for _, p := range all {
		if text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", p.pid)); strings.Contains("\x00"+string(text), "\x00"+mark+prefix) {
			known[p.pid] = p.since
		}
	}
	return Resume(Saved{Name: prefix, Kind: Signals, Known: known, Orphaned: true})
}

func (g *Group) knows(p process) bool {
	since, ok := g.known[p.pid]
	return ok && since == p.since
}

// execTime limits the wait for an orphan to complete an execve.
const execTime = 100 * time.Millisecond

func (g *Group) marked(pid int) bool {
	return strings.Contains("\x00"+readEnvironment(pid, execTime)+"\x00", "\x00"+g.Environment()+"\x00")
}

// stopAll returns a function that sends SIGSTOP to all processes, and reports whether all of them
// were already stopped at its previous call. A process that was still running may have forked a
// child that is missing from the list.
func (g *Group) stopAll() func() bool {
	before := map[int]uint64{}
	return func() bool {
		all, err := g.family()
		if err != nil {
			return false
		}
		now := map[int]uint64{}
		g.frozen = all
		for _, p := range all {
			if p.state != 'T' {
				unix.Kill(p.pid, unix.SIGSTOP)
			}
			if stopped(p.pid) {
				now[p.pid] = p.since
			}
			if before[p.pid] != p.since {
				g.frozen = nil
			}
		}
		before = now
		return len(all) == 0 || g.frozen != nil
	}
}

func stopped(pid int) bool { return strings.Trim(threadStates(pid), "TtZX") == "" }
