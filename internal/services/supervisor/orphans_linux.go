package supervisor

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"roost/internal/services/group"
)

// A supervisor that is killed leaves its programs running. They still accept connections, but they
// cannot bind again, and frozen ones are never thawed. The next supervisor therefore stops them. It
// finds them through a file that exists while a program runs.

// Orphaned programs get their stop_timeout after SIGTERM, within these limits. No service can start
// meanwhile, and a balancer waits only 30 s for a new supervisor.
const (
	minOrphanTime = 2 * time.Second
	maxOrphanTime = 20 * time.Second
)

// runningFile is the content of NAME.running.
type runningFile struct {
	Boot   string // process IDs and start times are unique only within one boot
	Groups []group.Saved
	Engine *containerEngine // set for a container that is in none of Groups

	StopTimeout time.Duration
}

func bootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return string(bytes.TrimSpace(id))
}

func (i *instance) runningPath() string {
	return filepath.Join(i.service.sup.o.State, fileName(i.name())+".running")
}

// recordProgram writes the running file. It is called when the program starts, and again when its
// container starts.
func (i *instance) recordProgram(p *program) {
	file := runningFile{Boot: bootID(), Groups: []group.Saved{p.group.Group.Saved()}, StopTimeout: i.machine.StopTimeout()}
	if container := p.group.container.Load(); container != nil {
		file.Groups = append(file.Groups, container.Saved())
	} else {
		file.Engine = p.group.engine
	}
	text, err := json.Marshal(file)
	if err == nil {
		err = os.WriteFile(i.runningPath(), text, 0o600)
	}
	i.warn("failed to record the program's processes", err)
}

// endOrphans stops the programs left behind by a supervisor that was killed.
func (s *supervisor) endOrphans() {
	var files []string
	entries, _ := os.ReadDir(s.o.State)
	for _, e := range entries {
		if filepath.Ext(e.Name()) == ".running" {
			files = append(files, filepath.Join(s.o.State, e.Name()))
		}
	}
	groups, pids := s.markedOrphans()
	termTimes := map[int]time.Duration{}
	for _, pid := range pids {
		termTimes[pid] = minOrphanTime
	}
	stopTimeouts, engines := readRunningFiles(files)
	for g, stopTimeout := range stopTimeouts {
		groups = append(groups, g)
		for _, pid := range g.Orphans() {
			termTimes[pid] = min(max(stopTimeout, minOrphanTime), maxOrphanTime)
		}
	}
	group.EndOrphans(termTimes, groups, minOrphanTime)
	for _, g := range groups {
		g.Remove()
	}
	for _, e := range engines {
		if err := e.removeContainers(); err != nil {
			s.log(true, "failed to remove the previous supervisor's containers with the label "+e.Label+": "+err.Error())
		}
	}
	for _, file := range files {
		os.Remove(file)
	}
	if len(termTimes) > 0 {
		s.log(true, "the previous supervisor was killed; its programs were stopped, and will restart on demand")
	}
}

func readRunningFiles(files []string) (stopTimeouts map[*group.Group]time.Duration, engines []*containerEngine) {
	stopTimeouts = map[*group.Group]time.Duration{}
	for _, path := range files {
		var file runningFile
		if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &file) != nil || file.Boot != bootID() {
			continue
		}
		if file.Engine != nil {
			engines = append(engines, file.Engine)
		}
		for _, saved := range file.Groups {
			if g, err := group.Resume(saved); err == nil { // otherwise its cgroup is gone
				stopTimeouts[g] = file.StopTimeout
			}
		}
	}
	return stopTimeouts, engines
}

// markedOrphans finds orphaned processes by their environment, which works unless they have
// overwritten it. It covers the programs that the supervisor was just starting, which have no
// running file yet.
func (s *supervisor) markedOrphans() (groups []*group.Group, pids []int) {
	const variable = "ROOST_GROUP="
	mark := []byte(variable + groupPrefix(s.o))
	names := map[string]bool{}
	files, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, file := range files {
		text, _ := os.ReadFile(file)
		for entry := range bytes.SplitSeq(text, []byte{0}) {
			if !bytes.HasPrefix(entry, mark) {
				continue
			}
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			pids = append(pids, pid)
			names[string(entry[len(variable):])] = true
			if g, err := group.Of(pid); err == nil { // a container has its own cgroup
				groups = append(groups, g)
			}
		}
	}
	for name := range names {
		if g, err := group.New(name); err == nil {
			groups = append(groups, g)
		}
	}
	return groups, pids
}
