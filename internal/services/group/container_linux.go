package group

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// Of returns the Group of a container that another program started, given the PID of its init
// process. Remove leaves the container's cgroup in place.
//
// If the container has no cgroup of its own, or we may not freeze that cgroup, the Group consists
// of the processes in the container's PID namespace and is controlled by signals. If the container
// shares our PID namespace, the Group consists of init and its descendants, excluding orphans.
func Of(init int) (*Group, error) {
	p, err := readProcess(init)
	if err != nil {
		return nil, err
	}
	g, err := Resume(Saved{Name: "its container", Leader: init, Known: map[int]uint64{init: p.since}, Container: true})
	if all, err := g.inNamespace(); err != nil {
		return nil, err
	} else if len(all) == 0 {
		return nil, fmt.Errorf("no permission to inspect process %d", init)
	}
	for _, kind := range []Kind{Unified, Freezer} {
		if dir, err := dirOf("/", strconv.Itoa(init), kind); err == nil && g.owns(dir, kind) {
			g.kind = kind
			g.path = dir
			break
		}
	}
	return g, err
}

// owns reports whether the cgroup in dir contains only this container and may be frozen by us.
func (g *Group) owns(dir string, kind Kind) bool {
	file := "cgroup.freeze"
	if kind == Freezer {
		file = "freezer.state"
	}
	if unix.Access(filepath.Join(dir, file), unix.W_OK) != nil {
		return false
	}
	inside, err := g.inNamespace()
	pids, e := processesBelow(dir)
	return err == nil && e == nil && slices.Contains(pids, g.leader) && !slices.ContainsFunc(pids, func(pid int) bool {
		return !slices.ContainsFunc(inside, func(p process) bool { return p.pid == pid })
	})
}

// processesBelow lists the processes in a cgroup and its descendants, which some containers create.
func processesBelow(dir string) (pids []int, err error) {
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if isOutOfDescriptors(err) {
			return err
		} else if err != nil || !d.IsDir() { // the cgroup disappears with the container
			return nil
		}
		own, err := readCgroup(path)
		if isOutOfDescriptors(err) {
			return err
		}
		pids = append(pids, own...)
		return nil
	})
	return pids, err
}

// inNamespace returns the container's live processes, as described at Of.
func (g *Group) inNamespace() (found []process, err error) {
	namespace := func(pid string) string {
		link, _ := os.Readlink("/proc/" + pid + "/ns/pid")
		return link
	}
	all, err := readProcesses()
	if err != nil {
		return nil, err
	}
	wanted := namespace(strconv.Itoa(g.leader))
	if !slices.ContainsFunc(all, g.knows) || wanted == "" {
		return nil, nil // init has exited, so the kernel has killed the rest
	}
	shared := wanted == namespace("self")
	parents := map[int]int{}
	for _, p := range all {
		if !p.isZombie() && (shared || namespace(strconv.Itoa(p.pid)) == wanted) {
			parents[p.pid] = p.parent
			found = append(found, p)
		}
	}
	if shared {
		found = slices.DeleteFunc(found, func(p process) bool {
			pid := p.pid
			for pid > 0 && pid != g.leader {
				pid = parents[pid]
			}
			return pid != g.leader
		})
	}
	// Sorting by start time puts parents first.
	slices.SortFunc(found, func(a, b process) int { return cmp.Or(cmp.Compare(a.since, b.since), a.pid-b.pid) })
	return found, nil
}

// EndContainer stops a container like "docker stop", by sending its stop signal to its init process. The kernel discards signals
// for which init has no handler. In that case the other processes get the signal instead. If there are none, init is killed,
// which is the effect that SIGTERM has outside a container. A process that does not handle the stop signal gets SIGTERM.
func (g *Group) EndContainer(stop unix.Signal) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	pids, err := g.processes()
	switch {
	case len(pids) > 0 && (handles(g.leader, stop) || handles(g.leader, unix.SIGTERM)):
		pids = []int{g.leader}
	case len(pids) == 1:
		return g.signal(unix.SIGKILL)
	default:
		pids = slices.DeleteFunc(pids, func(pid int) bool { return pid == g.leader })
	}
	for _, pid := range pids {
		sig := stop
		if !handles(pid, stop) {
			sig = unix.SIGTERM
		}
		if e := SignalProcess(pid, sig); e != nil && e != unix.ESRCH {
			err = fmt.Errorf("send %v to process %d: %w", unix.SignalName(sig), pid, e)
		}
	}
	return err
}

func handles(pid int, sig unix.Signal) bool { return inMask(pid, sig, "SigCgt", "SigIgn", "SigBlk") }

// KillUnlessHandled kills a container whose init process has no handler for SIGTERM. It is for a
// process that tries to exit by sending itself that signal, as the default handler of node.js does.
// That works only outside a container.
func (g *Group) KillUnlessHandled() error {
	if inMask(g.leader, unix.SIGTERM, "SigCgt", "SigIgn") {
		return nil
	}
	return unix.Kill(g.leader, unix.SIGKILL)
}

// ChildAbove returns the child of this process that is pid or an ancestor of pid, or 0 if there is
// none.
func ChildAbove(pid int) int {
	for pid > 1 {
		p, err := readProcess(pid)
		if err != nil {
			break
		}
		if p.parent == os.Getpid() {
			return pid
		}
		pid = p.parent
	}
	return 0
}

// Reap waits up to limit for a child that no other code waits for, and reaps it.
func Reap(pid int, limit time.Duration) {
	if fd, err := unix.PidfdOpen(pid, 0); err == nil {
		defer unix.Close(fd)
		for end := time.Now().Add(limit); time.Now().Before(end); {
			if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(time.Until(end)/time.Millisecond)); n > 0 {
				break
			}
		}
	}
	unix.Wait4(pid, nil, unix.WNOHANG, nil)
}
