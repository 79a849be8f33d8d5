package group

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Of returns the processes of a container that others have started, by its first one. Their control group stays when this Group is removed.
// Where they have none of their own, or we may not freeze it, they are those of its process namespace, and get signals. In our namespace
// they are the first one and its descendants, without orphans.
func Of(init int) (*Group, error) {
	p, err := readProcess(init)
	if err != nil {
		return nil, err
	}
	g, err := Resume(Saved{Name: "its container", Leader: init, Known: map[int]uint64{init: p.since}, Container: true})
	if all, err := g.inNamespace(); err != nil {
		return nil, err
	} else if len(all) == 0 {
		return nil, fmt.Errorf("no right to see process %d", init)
	}
	for _, kind := range []Kind{Unified, Freezer} {
		if dir, err := dirOf("/", strconv.Itoa(init), kind); err == nil && g.owns(dir, kind) {
			g.kind, g.path = kind, dir
			break
		}
	}
	return g, err
}

// owns reports whether a control group has this container and nothing else, and we may freeze it.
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

// processesBelow lists a control group and those below it: some containers make their own.
func processesBelow(dir string) (pids []int, err error) {
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if isFull(err) {
			return err
		} else if err != nil || !d.IsDir() { // it is removed with the container
			return nil
		}
		text, err := os.ReadFile(filepath.Join(path, "cgroup.procs"))
		if isFull(err) {
			return err
		}
		for _, word := range strings.Fields(string(text)) {
			if pid, err := strconv.Atoi(word); err == nil && pid > 0 {
				pids = append(pids, pid)
			}
		}
		return nil
	})
	return pids, err
}

// inNamespace returns the living processes as Of tells.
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
		return nil, nil // and with it, the kernel has ended all others
	}
	shared := wanted == namespace("self")
	parents := map[int]int{}
	for _, p := range all {
		if p.state != 'Z' && p.state != 'X' && (shared || namespace(strconv.Itoa(p.pid)) == wanted) {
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
	slices.SortFunc(found, func(a, b process) int { return cmp.Or(cmp.Compare(a.since, b.since), a.pid-b.pid) }) // parents are older
	return found, nil
}

// EndContainer asks a container to end, as "docker stop" does, by a SIGTERM to its first process. The kernel keeps from that one what it has
// no handler for, and then the container would run on: so the others get it, and a first process without others is killed, as SIGTERM
// does outside of containers.
func (g *Group) EndContainer() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	pids, err := g.processes()
	if len(pids) == 0 || err != nil {
		return err
	}
	targets, sig := []int{g.leader}, unix.SIGTERM
	if !inMask(g.leader, unix.SIGTERM, "SigCgt", "SigIgn") {
		if others := slices.DeleteFunc(pids, func(pid int) bool { return pid == g.leader }); len(others) > 0 {
			targets = others
		} else {
			sig = unix.SIGKILL
		}
	}
	for _, pid := range targets {
		if e := SignalProcess(pid, sig); e != nil && e != unix.ESRCH {
			err = fmt.Errorf("send %v to process %d: %w", unix.SignalName(sig), pid, e)
		}
	}
	return err
}

// KillUnlessHandled kills a container whose first process has no handler for SIGTERM. It is for a process that sends the signal to
// itself in order to end, as node.js does from its default handler. Outside of a container that would end it.
func (g *Group) KillUnlessHandled() error {
	if inMask(g.leader, unix.SIGTERM, "SigCgt", "SigIgn") {
		return nil
	}
	return unix.Kill(g.leader, unix.SIGKILL)
}

// ChildAbove returns the child of this process that another one descends from; 0: it does not.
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

// Reap waits for a child of this process that nobody else waits for, no longer than a time.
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
