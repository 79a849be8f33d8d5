package group

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Group is all processes of one program. Its methods may be called by several goroutines.
type Group struct {
	name string
	kind Kind
	path string // of the control group
	dir  *os.File

	container bool // see Of

	mu     sync.Mutex            // guards what follows
	leader int                   // whoever started it waits for it, and we must not
	known  map[int]uint64        // when processes of the family began, which only signals need
	used   map[int]time.Duration // CPU time of those that run
	ended  time.Duration         // and of those that did
	frozen []process             // by signals, parents first; nil: none, or not by this process
}

// New makes a group. One that a control group of this name was left behind for has its processes, which Kill ends.
func New(name string) (*Group, error) {
	var errs []error
	for _, kind := range []Kind{Unified, Freezer, Signals} {
		g, err := open(name, kind)
		if err == nil {
			return g, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

func open(name string, kind Kind) (*Group, error) {
	if name == "" || name[0] == '.' || strings.ContainsAny(name, "/\x00") {
		return nil, fmt.Errorf("%q cannot name a group", name)
	}
	if kind == Signals {
		return Resume(Saved{Name: name, Kind: kind})
	}
	own, err := ownDir("/", kind)
	if err != nil {
		return nil, err
	}
	if err := unix.Access(filepath.Join(own, "cgroup.procs"), unix.W_OK); err != nil { // the kernel wants that to move a process below it
		return nil, fmt.Errorf("use the control group %s: %w", own, err)
	}
	path := filepath.Join(own, name)
	if err := os.Mkdir(path, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	if err := usable(path, kind); err != nil {
		os.Remove(path)
		return nil, err
	}
	return Resume(Saved{Name: name, Kind: kind, Path: path})
}

// Beside returns the directory of a control group beside that of this process, for one that outlives it: who ends a service ends its whole
// group. It is nil where we may not make one.
func Beside(name string) *os.File {
	own, err := ownDir("/", Unified)
	if err != nil {
		return nil
	}
	above := filepath.Dir(own)
	if unix.Access(filepath.Join(above, "cgroup.procs"), unix.W_OK) != nil {
		return nil
	}
	path := filepath.Join(above, name)
	if err := os.Mkdir(path, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil
	}
	if usable(path, Unified) != nil {
		os.Remove(path)
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil
	}
	return dir
}

// Resume goes on with a group of the process whose place this one has taken.
func Resume(s Saved) (*Group, error) {
	g := &Group{name: s.Name, kind: s.Kind, path: s.Path, leader: s.Leader, known: s.Known, used: map[int]time.Duration{}, ended: s.Ended}
	if g.known == nil {
		g.known = map[int]uint64{}
	}
	if g.container = s.Container; g.container {
		return g, nil
	}
	// Without a control group, orphans are found as our children. With one, Yama still lets us inspect only our descendants.
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("become the parent of orphans: %w", err)
	}
	if s.Kind == Unified {
		dir, err := os.Open(s.Path)
		if err != nil {
			return nil, err
		}
		g.dir = dir
	}
	return g, nil
}

// Saved is for Resume.
func (g *Group) Saved() Saved {
	g.mu.Lock()
	defer g.mu.Unlock()
	return Saved{Name: g.name, Kind: g.kind, Path: g.path, Leader: g.leader, Known: maps.Clone(g.known), Ended: g.ended, Container: g.container}
}

// Add takes in the program's first process, and what it may have started already.
func (g *Group) Add(pid int) error {
	p, err := readProcess(pid)
	if err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.leader = pid
	g.known = map[int]uint64{pid: p.since}
	if g.kind == Signals {
		return nil
	}
	if g.kind == Unified {
		if pids, err := g.processes(); err == nil && slices.Contains(pids, pid) { // it was started in Dir
			return nil
		}
	}
	moved := map[int]bool{}
	for { // a child that was started before its parent moved stayed behind
		more := false
		all, err := g.family()
		if err != nil {
			return err
		}
		for _, p := range all {
			if moved[p.pid] {
				continue
			}
			moved[p.pid], more = true, true
			if err := g.write("cgroup.procs", strconv.Itoa(p.pid)); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("move process %d: %w", p.pid, err)
			}
		}
		if !more {
			return nil
		}
	}
}

// Processes returns those that run or are frozen, parents before their children where signals hold them together.
func (g *Group) Processes() ([]int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.processes()
}

func (g *Group) processes() (pids []int, err error) {
	if g.container && g.kind != Signals {
		return processesBelow(g.path)
	}
	var family []int
	if g.kind != Unified {
		all, err := g.family() // which also reaps orphans
		if err != nil {
			return nil, fmt.Errorf("list the processes of %s: %w", g.name, err)
		}
		for _, p := range all {
			family = append(family, p.pid)
		}
	}
	if g.kind == Signals {
		return family, nil
	}
	text, err := os.ReadFile(filepath.Join(g.path, "cgroup.procs"))
	if err != nil {
		return nil, fmt.Errorf("list the processes of %s: %w", g.name, err)
	}
	for _, word := range strings.Fields(string(text)) {
		if pid, err := strconv.Atoi(word); err == nil && pid > 0 && !slices.Contains(pids, pid) { // 0: outside of our process namespace
			pids = append(pids, pid)
		}
	}
	for _, pid := range family { // Add may have missed one that was just executing another file: then nothing tells whose it is
		if !slices.Contains(pids, pid) && g.write("cgroup.procs", strconv.Itoa(pid)) == nil {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

// Signal sends a signal to all processes. Frozen ones notice it when they are thawed.
func (g *Group) Signal(sig syscall.Signal) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.signal(sig)
}

func (g *Group) signal(sig syscall.Signal) error {
	pids, err := g.processes()
	for _, pid := range pids {
		if e := SignalProcess(pid, sig); e != nil && e != unix.ESRCH {
			err = errors.Join(err, fmt.Errorf("send %v to process %d: %w", unix.SignalName(sig), pid, e))
		}
	}
	return err
}

// Freeze stops all processes, and returns when the last one has. If one can't, all run on.
func (g *Group) Freeze() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.freeze(); err != nil {
		return errors.Join(fmt.Errorf("freeze %s: %w", g.name, err), g.thaw())
	}
	return nil
}

func (g *Group) freeze() error {
	switch g.kind {
	case Unified:
		if err := g.write("cgroup.freeze", "1"); err != nil {
			return err
		}
		if !g.await(freezeTime, func(events string) bool {
			return strings.Contains(events, "frozen 1") || strings.Contains(events, "populated 0")
		}) {
			return errSlow
		}
		return nil
	case Freezer:
		if err := g.write("freezer.state", "FROZEN"); err != nil {
			return err
		}
		return patiently(func() bool {
			state, _ := os.ReadFile(filepath.Join(g.path, "freezer.state"))
			return strings.TrimSpace(string(state)) == "FROZEN"
		})
	}
	return patiently(g.stopAll())
}

var errSlow = fmt.Errorf("a process still runs after %v; it may wait for a disk", freezeTime)

// patiently asks again until it is done. It is for what the kernel tells nobody.
func patiently(done func() bool) error {
	pause := 50 * time.Microsecond
	for end := time.Now().Add(freezeTime); !done(); pause = min(2*pause, 10*time.Millisecond) {
		if time.Now().After(end) {
			return errSlow
		}
		time.Sleep(pause)
	}
	return nil
}

// Thaw lets all processes run on. One that isn't frozen doesn't notice.
func (g *Group) Thaw() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.thaw()
}

func (g *Group) thaw() error {
	switch g.kind {
	case Unified:
		return g.write("cgroup.freeze", "0")
	case Freezer:
		return g.write("freezer.state", "THAWED")
	}
	all, err := g.frozen, error(nil) // looking for them in /proc would take longer than all the rest of a wake
	g.frozen = nil
	if all == nil {
		all, err = g.family()
	}
	for _, p := range slices.Backward(all) { // children first, so that no parent finds one stopped
		if now, gone := readProcess(p.pid); gone != nil || now.since != p.since {
			continue // it was killed
		}
		if e := unix.Kill(p.pid, unix.SIGCONT); e != nil && e != unix.ESRCH {
			err = errors.Join(err, e)
		}
	}
	return err
}

// Kill ends all processes, also frozen ones. It doesn't wait for them.
func (g *Group) Kill() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.kind == Unified && g.write("cgroup.kill", "1") == nil { // Linux 5.14
		return g.thaw()
	}
	// None may start another one between the list and its signal. Whoever can't be frozen is killed all the same.
	g.freeze()
	err := g.signal(unix.SIGKILL)
	if g.kind != Signals { // in version 1 a frozen process doesn't even die
		err = errors.Join(err, g.thaw())
	}
	return err
}

// fullTime is between two tries while too many files are open.
const fullTime = 100 * time.Millisecond

// Wait returns true once all processes have ended, or false after a time; it waits for ever if that is negative.
func (g *Group) Wait(limit time.Duration) bool {
	ended := g.wait(limit)
	for ; !ended && limit < 0; ended = g.wait(limit) { // too many files are open
		<-time.After(fullTime)
	}
	return ended
}

func (g *Group) wait(limit time.Duration) bool {
	if g.kind == Unified {
		return g.await(limit, func(events string) bool { return strings.Contains(events, "populated 0") })
	}
	for end := time.Now().Add(limit); ; {
		pids, err := g.Processes()
		if isFull(err) {
			return false
		} else if err != nil || len(pids) == 0 {
			return true
		}
		left := -1
		if limit >= 0 {
			left = int(max(time.Until(end), 0) / time.Millisecond)
		}
		fd, err := unix.PidfdOpen(pids[0], 0)
		if err == unix.ESRCH { // it has just ended
			continue
		} else if err != nil {
			return false
		}
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, left)
		unix.Close(fd)
		if n == 0 && err == nil {
			return false
		}
	}
}

// await returns true when the control group's events are as wanted, or false after a time.
func (g *Group) await(limit time.Duration, done func(events string) bool) bool {
	f, err := os.Open(filepath.Join(g.path, "cgroup.events"))
	if err != nil {
		return errors.Is(err, fs.ErrNotExist) // it was removed, so it was empty
	}
	defer f.Close()
	text := make([]byte, 256)
	for end := time.Now().Add(limit); ; {
		n, err := f.ReadAt(text, 0)
		if done(string(text[:n])) || errors.Is(err, unix.ENODEV) {
			return true
		}
		left := -1
		if limit >= 0 {
			if left = int(time.Until(end) / time.Millisecond); left < 0 {
				return false
			}
		}
		// Reading has armed it: a change since then is reported.
		unix.Poll([]unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLPRI}}, left)
	}
}

// Remove removes the control group. All processes must have ended.
func (g *Group) Remove() error {
	if g.dir != nil {
		g.dir.Close()
	}
	if g.kind == Signals || g.container {
		return nil
	}
	if err := os.Remove(g.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func usable(path string, kind Kind) error {
	if kind == Freezer {
		_, err := os.Stat(filepath.Join(path, "freezer.state"))
		return err
	}
	if _, err := os.Stat(filepath.Join(path, "cgroup.freeze")); err != nil { // since Linux 5.2
		return err
	}
	text, err := os.ReadFile(filepath.Join(path, "cgroup.type"))
	if t := strings.TrimSpace(string(text)); err == nil && t != "domain" { // ours is for threads
		return fmt.Errorf("%s takes no processes: %s", path, t)
	}
	return err
}

func (g *Group) write(name, text string) error {
	f, err := os.OpenFile(filepath.Join(g.path, name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}
