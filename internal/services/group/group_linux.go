package group

import (
	"cmp"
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

// Kind is the mechanism that tracks and controls a group's processes.
type Kind uint8

const (
	Signals Kind = iota
	Freezer      // cgroup v1 freezer
	Unified      // cgroup v2
)

func (k Kind) String() string {
	return [...]string{"signals", "control groups, version 1", "control groups, version 2"}[k]
}

// freezeTime is the timeout for freezing. A process that is blocked on disk I/O cannot be frozen.
const freezeTime = time.Second

// Saved is the state of a Group that is passed across execve.
type Saved struct {
	Name   string
	Kind   Kind
	Path   string // cgroup directory
	Leader int
	Known  map[int]uint64
	Ended  time.Duration // CPU time of processes that have exited

	Container bool
	Orphaned  bool // the supervisor that started the group has exited, so its members are not our descendants
}

// Group is the set of all processes of one program. It is safe for concurrent use.
type Group struct {
	name string
	kind Kind
	path string // cgroup directory
	dir  *os.File

	container bool // see Of
	orphaned  bool // see Saved

	freezeTime time.Duration // replaces the default in tests

	mu     sync.Mutex            // guards the fields below
	leader int                   // first process; reaped by its starter, never by this package
	known  map[int]uint64        // start times of the family's processes; needed only with signals
	used   map[int]time.Duration // CPU time of each live process
	ended  time.Duration         // total CPU time of processes that have exited
	frozen []process             // processes that we stopped with SIGSTOP, parents first, or nil
}

// mark is the prefix of the environment variable that identifies a program's processes even after
// they leave their parent and session.
const mark = "ROOST_GROUP="

// Environment returns the NAME=VALUE entry that must be added to the program's environment.
func (g *Group) Environment() string { return mark + g.name }

// Dir returns the open cgroup directory in which to start the program, or nil if that is not
// supported. Remove closes it.
func (g *Group) Dir() *os.File { return g.dir }

// Kind returns the mechanism that the group uses.
func (g *Group) Kind() Kind { return g.kind }

// New creates a group. If a cgroup with this name was left behind, the group includes its
// processes, which Kill can remove.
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
		return nil, fmt.Errorf("invalid process group name %q", name)
	}
	if kind == Signals {
		return Resume(Saved{Name: name, Kind: kind})
	}
	own, err := ownDir("/", kind)
	if err != nil {
		return nil, err
	}
	path, err := makeCgroup(own, name, kind)
	if err != nil {
		return nil, err
	}
	return Resume(Saved{Name: name, Kind: kind, Path: path})
}

// makeCgroup creates a cgroup below parent, unless it exists, and returns its directory.
func makeCgroup(parent, name string, kind Kind) (string, error) {
	// The kernel requires this permission to move a process into a child cgroup.
	if err := unix.Access(filepath.Join(parent, "cgroup.procs"), unix.W_OK); err != nil {
		return "", fmt.Errorf("use the control group %s: %w", parent, err)
	}
	path := filepath.Join(parent, name)
	if err := os.Mkdir(path, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	if err := usable(path, kind); err != nil {
		os.Remove(path)
		return "", err
	}
	return path, nil
}

// Beside opens a sibling of this process's cgroup, creating it if needed, or returns nil if that is
// not permitted. It is for a process that must outlive this one, because stopping a systemd service
// kills the service's whole cgroup.
func Beside(name string) *os.File {
	own, err := ownDir("/", Unified)
	if err != nil {
		return nil
	}
	path, err := makeCgroup(filepath.Dir(own), name, Unified)
	if err != nil {
		return nil
	}
	dir, _ := os.Open(path) // nil after an error
	return dir
}

// Resume restores a group that was saved by this process's predecessor.
func Resume(s Saved) (*Group, error) {
	g := &Group{name: s.Name, kind: s.Kind, path: s.Path, leader: s.Leader, known: s.Known, used: map[int]time.Duration{}, ended: s.Ended}
	if g.known == nil {
		g.known = map[int]uint64{}
	}
	g.container = s.Container
	g.orphaned = s.Orphaned
	if g.container {
		return g, nil
	}
	// Without a cgroup, being a subreaper is how we find orphans. With one it is still needed,
	// because Yama lets us inspect only our descendants.
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("become a child subreaper: %w", err)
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

// Saved returns the state that Resume needs.
func (g *Group) Saved() Saved {
	g.mu.Lock()
	defer g.mu.Unlock()
	return Saved{Name: g.name, Kind: g.kind, Path: g.path, Leader: g.leader, Known: maps.Clone(g.known), Ended: g.ended, Container: g.container}
}

// Add adds the program's first process, along with any processes that it has already started.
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
		if pids, err := g.processes(); err == nil && slices.Contains(pids, pid) { // already started in Dir
			return nil
		}
	}
	moved := map[int]bool{}
	for { // repeat, because a child forked before its parent moved stays behind
		more := false
		all, err := g.family()
		if err != nil {
			return err
		}
		for _, p := range all {
			if moved[p.pid] {
				continue
			}
			moved[p.pid] = true
			more = true
			if err := g.write("cgroup.procs", strconv.Itoa(p.pid)); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("move process %d: %w", p.pid, err)
			}
		}
		if !more {
			return nil
		}
	}
}

// Processes returns the PIDs of all running or frozen processes. With [Signals], parents come
// before their children.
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
		all, err := g.family() // also reaps orphans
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
	if pids, err = readCgroup(g.path); err != nil {
		return nil, fmt.Errorf("list the processes of %s: %w", g.name, err)
	}
	// Add may have missed a process that was in the middle of execve and could not be identified.
	for _, pid := range family {
		if !slices.Contains(pids, pid) && g.write("cgroup.procs", strconv.Itoa(pid)) == nil {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

// readCgroup lists the processes in the cgroup dir, apart from those outside our PID namespace, whose PID is 0.
func readCgroup(dir string) (pids []int, err error) {
	text, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
	for word := range strings.FieldsSeq(string(text)) {
		if pid, _ := strconv.Atoi(word); pid > 0 && !slices.Contains(pids, pid) {
			pids = append(pids, pid)
		}
	}
	return pids, err
}

// Signal sends sig to all processes. Frozen processes handle it when they are thawed.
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

// Freeze suspends all processes and returns when the last one has stopped. If any process cannot be
// frozen, all are thawed again.
func (g *Group) Freeze() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.freeze(); err != nil {
		return errors.Join(fmt.Errorf("freeze %s: %w", g.name, err), g.thaw())
	}
	return nil
}

func (g *Group) freeze() error {
	limit := cmp.Or(g.freezeTime, freezeTime)
	switch g.kind {
	case Unified:
		if err := g.write("cgroup.freeze", "1"); err != nil {
			return err
		}
		if !g.await(limit, func(events string) bool {
			return strings.Contains(events, "frozen 1") || strings.Contains(events, "populated 0")
		}) {
			return errFreezeTimeout
		}
		return nil
	case Freezer:
		if err := g.write("freezer.state", "FROZEN"); err != nil {
			return err
		}
		return pollUntil(limit, func() bool {
			state, _ := os.ReadFile(filepath.Join(g.path, "freezer.state"))
			return strings.TrimSpace(string(state)) == "FROZEN"
		})
	}
	return pollUntil(limit, g.stopAll())
}

var errFreezeTimeout = fmt.Errorf("a process is still running after %v; it may be blocked on disk I/O", freezeTime)

// minChecks keeps a stall of this process from counting against the program. Freezing with signals
// takes two or three checks, each of which reads all of /proc.
const minChecks = 5

// pollUntil polls done with backoff until limit has passed and minChecks have failed. It is for
// state changes that have no kernel notification.
func pollUntil(limit time.Duration, done func() bool) error {
	pause := 50 * time.Microsecond
	end := time.Now().Add(limit)
	for checks := 1; !done(); checks++ {
		if checks >= minChecks && time.Now().After(end) {
			return errFreezeTimeout
		}
		time.Sleep(pause)
		pause = min(2*pause, 10*time.Millisecond)
	}
	return nil
}

// Thaw resumes all processes. It has no effect on processes that are not frozen.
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
	// Use the saved list, because scanning /proc would take longer than the rest of a wakeup.
	all := g.frozen
	err := error(nil)
	g.frozen = nil
	if all == nil {
		all, err = g.family()
	}
	for _, p := range slices.Backward(all) { // children first, so that no parent sees a stopped child
		if now, gone := readProcess(p.pid); gone != nil || now.since != p.since {
			continue // it was killed
		}
		if e := unix.Kill(p.pid, unix.SIGCONT); e != nil && e != unix.ESRCH {
			err = errors.Join(err, e)
		}
	}
	return err
}

// Kill kills all processes, including frozen ones. It does not wait for them to exit.
func (g *Group) Kill() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.kind == Unified && g.write("cgroup.kill", "1") == nil { // since Linux 5.14
		return g.thaw()
	}
	// Freeze first, so that no process forks between being listed and being signaled. Processes
	// that cannot be frozen are killed anyway.
	g.freeze()
	err := g.signal(unix.SIGKILL)
	if g.kind != Signals { // in cgroup v1, a frozen process dies only when thawed
		err = errors.Join(err, g.thaw())
	}
	return err
}

// descriptorRetryInterval is the retry interval while too many files are open.
const descriptorRetryInterval = 100 * time.Millisecond

// Wait waits up to limit for all processes to exit, and reports whether they did. A negative limit
// means no timeout.
func (g *Group) Wait(limit time.Duration) bool {
	ended := g.wait(limit)
	for ; !ended && limit < 0; ended = g.wait(limit) { // too many files are open
		<-time.After(descriptorRetryInterval)
	}
	return ended
}

func (g *Group) wait(limit time.Duration) bool {
	if g.kind == Unified {
		return g.await(limit, func(events string) bool { return strings.Contains(events, "populated 0") })
	}
	for end := time.Now().Add(limit); ; {
		pids, err := g.Processes()
		if isOutOfDescriptors(err) {
			return false
		} else if err != nil || len(pids) == 0 {
			return true
		}
		left := -1
		if limit >= 0 {
			left = int(max(time.Until(end), 0) / time.Millisecond)
		}
		fd, err := unix.PidfdOpen(pids[0], 0)
		if err == unix.ESRCH { // the process has just exited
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

// await waits up to limit until done returns true for the contents of cgroup.events, and reports
// whether it did.
func (g *Group) await(limit time.Duration, done func(events string) bool) bool {
	f, err := os.Open(filepath.Join(g.path, "cgroup.events"))
	if err != nil {
		return errors.Is(err, fs.ErrNotExist) // only an empty cgroup can be removed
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
		// Poll reports any change since the last read.
		unix.Poll([]unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLPRI}}, left)
	}
}

// Remove removes the cgroup. All its processes must have exited.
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
	if t := strings.TrimSpace(string(text)); err == nil && t != "domain" { // our own cgroup is threaded
		return fmt.Errorf("control group %s cannot hold processes: its type is %s", path, t)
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
