package supervisor

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/services/launch"
	"roost/internal/services/lifecycle"
)

// traits holds facts about a program that are needed before it starts, but can be observed only
// while it runs. They are stored in NAME.traits.
type traits struct {
	Families    []launch.Family // families in which it binds its port; nil if unknown
	NodeCluster bool            // it needs launch.Program.HidePort
	ChecksPort  bool            // it may need that too; see learnFromExit
}

func (t *traits) needHiddenPort(command []string) bool {
	return t.NodeCluster || t.ChecksPort || namesNode(command)
}

func traitsPath(state string, id core.ServiceID) string {
	return filepath.Join(state, fileName(id)+".traits")
}

func loadTraits(state string, id core.ServiceID) (t traits) {
	if text, err := os.ReadFile(traitsPath(state, id)); err != nil || json.Unmarshal(text, &t) != nil {
		return traits{}
	}
	return t
}

func (s *service) learn(change func(*traits)) {
	t := s.traits
	change(&t)
	if reflect.DeepEqual(t, s.traits) {
		return
	}
	s.traits = t
	text, err := json.Marshal(t)
	if err == nil {
		err = os.WriteFile(traitsPath(s.sup.o.State, s.id), text, 0o600)
	}
	s.first.warn("failed to save the program's detected traits", err)
}

const (
	// portCheckTime is how soon after its bind a program exits if it rejects the port that it reads back.
	portCheckTime = 5 * time.Second
	// maxNameCalls is the number of intercepted getsockname calls in one run that cost about as much as a second start.
	maxNameCalls = 10_000
)

// learnFromExit decides whether the next start hides the listener's port. That slows each getsockname call, so only a
// program that fails just after its bind gets it, and is started again at once. The failure may have had another
// cause. The guess is therefore dropped if it does not help, and tested again if it has been costly.
func (i *instance) learnFromExit(p *program, e lifecycle.Ended) {
	s, state := i.service, i.machine.State
	unexpected := p.problem == "" && (state == lifecycle.Starting || state == lifecycle.Running)
	justBound := p.givenAt != 0 && now()-p.givenAt < int64(portCheckTime)
	hasServed := i.queued() < p.queuedAtBind || state == lifecycle.Running && hasChecks(p.ready)
	failed := e.Status > 0 || e.Signal == "SIGABRT"
	failedAtOnce := unexpected && failed && justBound && !hasServed
	switch {
	case p.hidePort:
		if failedAtOnce || p.nameCalls.Load() > maxNameCalls {
			s.learn(func(t *traits) { t.ChecksPort = false })
		}
	case failedAtOnce && i.machine.Service.Port != p.address.port():
		s.learn(func(t *traits) { t.ChecksPort = true })
		if e.Left == 0 { // otherwise they are stopped as after any failure
			p.again = true
			p.problem = fmt.Sprintf("failed just after binding its port, perhaps because it read back %d; restarting it so that it reads %d; last output: %s",
				p.address.port(), i.machine.Service.Port, e.ExitReason)
		}
	}
}

// namesNode reports whether a command runs node.js directly. Detecting this in advance spares a
// program that uses the cluster module a second start.
func namesNode(command []string) bool {
	return slices.ContainsFunc(command, func(word string) bool {
		return slices.Contains([]string{"node", "nodejs", "npm", "npx", "yarn", "pnpm", "pm2-runtime"}, path.Base(word))
	})
}

// procFiles returns the contents of /proc/PID/name for each process of a program.
func procFiles(p *program, name string) (all [][]byte) {
	pids, _ := p.group.Processes()
	for _, pid := range pids {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, name))
		all = append(all, text)
	}
	return all
}

// hasNodeWorkers reports whether a program uses the node.js cluster module. Its workers already
// exist when the port is bound, and they reject a listener whose port differs from the one they
// requested.
func hasNodeWorkers(p *program) bool {
	return slices.ContainsFunc(procFiles(p, "environ"), func(text []byte) bool { return bytes.Contains(text, []byte("NODE_UNIQUE_ID=")) })
}

func isApache(p *program) bool {
	return slices.ContainsFunc(procFiles(p, "comm"), func(name []byte) bool { return string(name) == "apache2\n" || string(name) == "httpd\n" })
}

// watchdog returns the name of a server whose main process kills workers that miss their heartbeat,
// if the program has one. After a thaw such a server kills the worker that serves the waking
// client. Short thaws in between do not help: a worker may need a second of running time for one
// heartbeat.
func watchdog(p *program) string {
	lines := procFiles(p, "cmdline")
	if len(lines) < 2 {
		return ""
	}
	for _, line := range lines {
		words := strings.FieldsFunc(string(line), func(r rune) bool { return r == 0 || r == ' ' || r == ':' })
		for _, word := range words[:min(len(words), 3)] { // as in "python3 -m gunicorn"
			if name := path.Base(word); slices.Contains([]string{"gunicorn", "uvicorn", "puma", "unicorn", "pitchfork"}, name) {
				return name
			}
		}
	}
	return ""
}
