package supervisor

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/services/group"
	"roost/internal/services/lifecycle"
	"roost/internal/services/supervisor/output"
)

// A supervisor that is killed leaves its programs running. They still accept connections, but they
// cannot bind again, and frozen ones are never thawed. The next supervisor therefore stops them, by the rules
// of a shutdown, before it starts any. It finds them through a file that exists while a program runs.

// runningFile is the content of NAME.running.
type runningFile struct {
	Boot   string        // process IDs and start times are unique only within one boot
	Groups []group.Saved // of the command, and of its container if we can signal that
	Engine *containerEngine

	Service   core.ServiceID
	DependsOn []core.ServiceID
	Port      uint16        // of its clients' connections
	Timeout   time.Duration // the service's StopTimeout
}

func bootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return string(bytes.TrimSpace(id))
}

func (i *instance) runningPath() string {
	return filepath.Join(i.service.sup.o.State, fileName(i.name())+".running")
}

// recordProgram writes the running file. It is called when the program or its container starts, and after an upgrade.
func (i *instance) recordProgram(p *program) {
	of := &i.machine.Service
	file := runningFile{Boot: bootID(), Groups: []group.Saved{p.group.Group.Saved()}, Engine: p.group.engine,
		Service: i.service.id, DependsOn: of.DependsOn, Port: p.address.port(), Timeout: of.StopTimeout}
	if container := p.group.container.Load(); container != nil {
		file.Groups = append(file.Groups, container.Saved())
	}
	text, err := json.Marshal(file)
	if err == nil {
		err = os.WriteFile(i.runningPath(), text, 0o600)
	}
	i.warn("failed to record the program's processes", err)
}

// endOrphans stops the programs left behind by a supervisor that was killed, each before those that it depends on.
func (s *supervisor) endOrphans() {
	var left []runningFile
	entries, _ := os.ReadDir(s.o.State)
	for _, e := range entries {
		if filepath.Ext(e.Name()) != ".running" {
			continue
		}
		path := filepath.Join(s.o.State, e.Name())
		defer os.Remove(path)
		var file runningFile
		if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &file) != nil || file.Boot != bootID() {
			continue
		}
		file.Service = cmp.Or(file.Service, "program")
		left = append(left, file)
		if collector, err := output.New(logPath(s.o.State, file.Service)); err == nil { // a full pipe would block the program
			defer collector.Close()
		}
	}
	if len(left) > 0 {
		s.log(true, "the previous supervisor was killed; stopping its programs, which will restart on demand")
	}
	for len(left) > 0 {
		var stops sync.WaitGroup
		var later []runningFile
		isNeeded := func(file runningFile) bool {
			return slices.ContainsFunc(left, func(other runningFile) bool { return slices.Contains(other.DependsOn, file.Service) })
		}
		hasCycle := !slices.ContainsFunc(left, func(file runningFile) bool { return !isNeeded(file) })
		for _, file := range left {
			if isNeeded(file) && !hasCycle {
				later = append(later, file)
			} else {
				stops.Go(func() { s.endOrphan(file) })
			}
		}
		stops.Wait()
		left = later
	}
	if unrecorded, err := group.Marked(groupPrefix(s.o)); err == nil { // programs that were just starting
		s.endOrphan(runningFile{Service: "program", Groups: []group.Saved{unrecorded.Saved()}})
	}
}

// orphanCheckInterval is the time between two checks for the exit of an orphan, which is not our child.
const orphanCheckInterval = 50 * time.Millisecond

// endOrphan stops one program, and returns when it has exited.
func (s *supervisor) endOrphan(file runningFile) {
	p := resumeOrphan(file)
	defer p.Remove()
	ctx := context.Background()
	c := file.Engine.findContainer(ctx)
	isPublished := c != nil && p.container.Load() == nil
	if isPublished {
		p.published = &published{PID: c.visiblePID()}
	}
	p.beginWrites()
	switch {
	case isPublished:
		file.Engine.signal(ctx, c, p.published.PID, false)
	case p.container.Load() != nil:
		p.program().EndContainer(c.stopSignal())
	default:
		p.Signal(unix.SIGTERM)
	}
	p.Thaw()
	runs := func() bool {
		pids, _ := p.left().Processes()
		return len(pids) > 0 || (isPublished && file.Engine.findContainer(ctx) != nil)
	}
	var grace lifecycle.Grace
	for since, seen := now(), now(); runs(); time.Sleep(orphanCheckInterval) {
		if now()-seen >= int64(lifecycle.WriteCheckInterval) {
			seen = now()
			grace.Observe(since, seen, p.writes(file.Port))
		}
		if now() >= grace.End(since, file.Timeout) {
			s.log(true, string(file.Service)+": was killed because it did not exit in time after SIGTERM")
			p.Kill()
			p.Wait(killTime)
			break
		}
	}
	if file.Engine != nil {
		if err := file.Engine.removeContainers(); err != nil {
			s.log(true, "failed to remove the previous supervisor's containers with the label "+file.Engine.Label+": "+err.Error())
		}
	}
}

// resumeOrphan returns the processes that a running file names. A group whose cgroup is gone is empty.
func resumeOrphan(file runningFile) *processes {
	p := &processes{Group: new(group.Group)}
	for n, saved := range file.Groups {
		saved.Orphaned = true
		g, err := group.Resume(saved)
		if err == nil && n == 0 {
			p.Group = g
		} else if err == nil {
			p.container.Store(g)
		}
	}
	return p
}
