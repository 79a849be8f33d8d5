package supervisor

import (
	"bytes"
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
	"roost/internal/services/supervisor/protocol"
)

// A supervisor that is killed leaves its programs running. They still accept connections, but they
// cannot bind again, and frozen ones are never thawed. The next supervisor therefore stops them, by the rules
// of a shutdown, before it starts any. It finds them through a file that exists while a program runs.

// runningFile is the content of NAME.running.
type runningFile struct {
	Boot   string        // process IDs and start times are unique only within one boot
	Groups []group.Saved // of the command, and of its container if we can signal that
	Engine *containerEngine

	Service     core.ServiceID
	DependsOn   []core.ServiceID
	Port        uint16 // of its clients' connections
	StopTimeout time.Duration
	Signaled    bool
}

func bootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return string(bytes.TrimSpace(id))
}

func (i *instance) runningPath() string {
	return filepath.Join(i.service.sup.o.State, fileName(i.name())+".running")
}

// recordProgram writes the running file. It is called whenever one of its values changes.
func (i *instance) recordProgram(p *program) {
	of := &i.machine.Service
	file := runningFile{Boot: bootID(), Groups: []group.Saved{p.group.Group.Saved()}, Engine: p.group.engine,
		Service: i.service.id, DependsOn: of.DependsOn, Port: p.address.port(), StopTimeout: of.StopTimeout, Signaled: p.terminating}
	if container := p.group.container.Load(); container != nil {
		file.Groups = append(file.Groups, container.Saved())
	}
	text, err := json.Marshal(file)
	if err == nil {
		err = os.WriteFile(i.runningPath(), text, 0o600)
	}
	i.warn("failed to record the program's processes", err)
}

// orphan is a program that a killed supervisor has left behind.
type orphan struct {
	runningFile
	*processes
	output *output.Collector
}

// endOrphans stops all orphans, each before those that it depends on.
func (s *supervisor) endOrphans() {
	var left []orphan
	entries, _ := os.ReadDir(s.o.State)
	for _, e := range entries {
		if filepath.Ext(e.Name()) != ".running" {
			continue
		}
		path := filepath.Join(s.o.State, e.Name())
		defer os.Remove(path)
		file := runningFile{Service: "a program"}
		if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &file) != nil || file.Boot != bootID() {
			continue
		}
		o := resumeOrphan(file)
		o.Thaw()                                                                        // its dependents may need it
		if collector, err := output.New(logPath(s.o.State, file.Service)); err == nil { // a full pipe would block the program
			o.output = collector
			defer collector.Close()
		}
		left = append(left, o)
		s.log(true, string(file.Service)+": the previous supervisor was killed; stopping the program, which will restart on demand")
	}
	for len(left) > 0 {
		var stops sync.WaitGroup
		later := slices.DeleteFunc(slices.Clone(left), func(o orphan) bool {
			return !slices.ContainsFunc(left, func(other orphan) bool { return slices.Contains(other.DependsOn, o.Service) })
		})
		if len(later) == len(left) { // a dependency cycle
			later = nil
		}
		for _, o := range left {
			if !slices.ContainsFunc(later, func(other orphan) bool { return other.processes == o.processes }) {
				stops.Go(func() { s.endOrphan(o) })
			}
		}
		stops.Wait()
		left = later
	}
	if starting, err := group.Marked(groupPrefix(s.o)); err == nil { // these have no running file yet
		s.endOrphan(resumeOrphan(runningFile{Service: "a program", Groups: []group.Saved{starting.Saved()}}))
	}
}

// endOrphan stops one program, and returns when it has exited. Errors of signals mean that it has.
func (s *supervisor) endOrphan(o orphan) {
	defer o.Remove()
	ctx := context.Background()
	c := o.Engine.findContainer(ctx)
	if c != nil && o.container.Load() == nil {
		o.published = &published{PID: c.visiblePID()}
	}
	o.meter = group.NewMeter(o.writers())
	switch {
	case o.Signaled: // a second signal ends some programs at once
	case o.published != nil:
		o.Engine.signal(ctx, c, o.published.PID, false)
	case o.container.Load() != nil:
		o.program().EndContainer(c.stopSignal())
	default:
		o.Signal(unix.SIGTERM)
	}
	runs := func() bool {
		pids, _ := o.left().Processes()
		return len(pids) > 0 || (o.published != nil && o.Engine.findContainer(ctx) != nil)
	}
	var grace lifecycle.Grace
	for since, seen := now(), now(); runs(); time.Sleep(50 * time.Millisecond) { // it is not our child, so its exit sends no signal
		if now()-seen >= int64(lifecycle.WriteCheckInterval) {
			seen = now()
			grace.Observe(since, seen, o.writes(o.Port, o.output))
		}
		if now() >= grace.End(since, o.StopTimeout) || s.killsOrphans.Load() {
			s.log(true, string(o.Service)+": was killed because it did not exit in time after SIGTERM")
			o.Kill()
			o.Wait(killTime)
			break
		}
	}
	if o.Engine != nil {
		if err := o.Engine.removeContainers(); err != nil {
			s.log(true, "failed to remove the previous supervisor's containers with the label "+o.Engine.Label+": "+err.Error())
		}
	}
}

// resumeOrphan finds the processes that a running file names. A group whose cgroup is gone is empty.
func resumeOrphan(file runningFile) orphan {
	o := orphan{file, &processes{Group: new(group.Group)}, new(output.Collector)}
	for n, saved := range file.Groups {
		saved.Orphaned = true
		if g, err := group.Resume(saved); err == nil && n == 0 {
			o.Group = g
		} else if err == nil {
			o.container.Store(g)
		}
	}
	return o
}

// awaitOrphans returns an error if the orphans have not exited after a few seconds. No program may start beside its orphan.
func (s *supervisor) awaitOrphans() error {
	select {
	case <-s.orphansEnded:
		return nil
	case <-time.After(5 * time.Second):
		return protocol.ErrOrphans
	}
}
