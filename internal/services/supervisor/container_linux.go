package supervisor

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/services/group"
	"roost/internal/services/launch"
	"roost/internal/services/sockets"
)

// processes is the set of a program's processes. For "docker run" there are two groups: the docker
// command, which just waits, and the container, which Docker starts elsewhere. The container is the
// actual program; when it exits, the command cleans up and exits too. Everything here about Docker
// also applies to Podman.
type processes struct {
	*group.Group
	docker    bool                        // the command is "docker run"
	agent     *agent                      // nil without a container, or if it does not get our listener
	engine    *containerEngine            // nil without a container
	published *published                  // set instead of agent if the container does not get our listener
	container atomic.Pointer[group.Group] // nil until the container has started
	monitor   atomic.Int64                // PID of Podman's container monitor if it was reparented to us, else 0

	meter     *group.Meter // nil before the stop
	uploads   group.Counters[sockets.Ends]
	unsaved   group.Counters[string]
	inspected atomic.Pointer[containerState] // see stopSignal
}

// Add adds the first process. For a docker command, it does not move the process into our cgroup,
// because the command may start helpers, such as a name server, that serve all containers and must
// outlive it.
func (p *processes) Add(pid int) error {
	if !p.docker {
		return p.Group.Add(pid)
	}
	if command, err := group.Of(pid); err == nil { // otherwise the command has already exited
		p.Group.Remove()
		p.Group = command
	}
	return nil
}

// program returns the container's group, or the command's if the container has not started.
func (p *processes) program() *group.Group {
	if container := p.container.Load(); container != nil {
		return container
	}
	return p.Group
}

// left returns the container's group if it still has processes, and otherwise the command's.
func (p *processes) left() *group.Group {
	if all, _ := p.program().Processes(); len(all) > 0 {
		return p.program()
	}
	return p.Group
}

func (p *processes) Processes() ([]int, error) { return p.program().Processes() }
func (p *processes) CPU() time.Duration        { return p.program().CPU() }
func (p *processes) Memory() int64             { return p.program().Memory() }
func (p *processes) Freeze() error             { return p.program().Freeze() }
func (p *processes) Thaw() error               { return p.program().Thaw() }

// awaitsContainer reports whether the command has yet to start its container, for example because
// it is still pulling the image.
func (p *processes) awaitsContainer() bool {
	return (p.agent != nil && p.container.Load() == nil) || (p.published != nil && p.published.Port == 0)
}

// Kill kills the container if it is running, and spares the command, which may have to remove the
// container. If the command does not exit, the next Kill kills it. A container that we cannot signal
// is removed once its command has exited.
func (p *processes) Kill() error { return p.left().Kill() }

// removeTime is how long Podman may take to remove a container that has exited.
const removeTime = 10 * time.Second

func (p *processes) Wait(limit time.Duration) bool {
	if !p.Group.Wait(limit) || !p.program().Wait(limit) {
		return false
	}
	if monitor := int(p.monitor.Load()); monitor > 0 && limit < 0 {
		group.Reap(monitor, removeTime)
	}
	return true
}

func (p *processes) Remove() error {
	if p.agent != nil {
		p.agent.close()
	}
	return p.Group.Remove()
}

// agent receives a container's seccomp notification descriptors from its runtime: one for the
// program, and one for each process that "docker exec" or a container health check starts.
type agent struct {
	instance *instance
	program  *program
	what     launch.Program // used for all those processes
	path     string         // socket that the runtime connects to; the seccomp profile is path + ".json"

	listener  *net.UnixListener
	accepting chan struct{}     // closed when accept has returned
	served    []*launch.Process // owned by accept, as is saved
	saved     []launch.Saved    // set while the service is on hold
}

func (a *agent) open(podman bool) (err error) {
	profile, err := launch.Profile(podman, a.path, a.what)
	if err != nil {
		return err
	}
	os.Remove(a.path) // may be left over from a killed supervisor
	os.Remove(a.path + ".json")
	if err := os.WriteFile(a.path+".json", profile, 0o600); err != nil {
		return err
	}
	a.listener, err = net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: a.path})
	if err != nil {
		return err
	}
	a.listener.SetUnlinkOnClose(false) // the socket must survive an upgrade
	err = os.Chmod(a.path, 0o600)
	if c := a.what.Credential; c != nil {
		err = errors.Join(err, os.Chown(a.path, int(c.Uid), int(c.Gid)), os.Chown(a.path+".json", int(c.Uid), int(c.Gid)))
	}
	if err != nil {
		a.close()
	}
	return err
}

// close makes accept return, and removes the socket and the profile.
func (a *agent) close() {
	a.listener.Close()
	os.Remove(a.path)
	os.Remove(a.path + ".json")
}

// receiveTime is how long a runtime may take to send a container's state once it has connected.
const receiveTime = 5 * time.Second

func (a *agent) accept() {
	defer close(a.accepting)
	for {
		conn, err := a.listener.AcceptUnix()
		if errors.Is(err, net.ErrClosed) || errors.Is(err, os.ErrDeadlineExceeded) { // hold sets the deadline
			return
		} else if err != nil { // too many files are open
			a.instance.warn("failed to receive the container's state from the runtime", err)
			<-time.After(time.Second)
			continue
		}
		conn.SetDeadline(time.Now().Add(receiveTime))
		c, err := launch.Receive(conn)
		foreign := isForeign(conn, c.PID)
		conn.Close()
		if err != nil {
			a.instance.warn("failed to receive the container's state from the runtime", err)
			continue
		}
		a.take(c, foreign)
	}
}

// isForeign reports whether the PID that a runtime sent is from a different PID namespace, or
// belongs to a process that the runtime has no right to stop. A service's user can connect to our
// socket, and must not be able to make us stop other users' processes.
func isForeign(conn *net.UnixConn, pid int) bool {
	peer, err := peerOf(conn)
	// A peer PID of 0 means that the peer is in a PID namespace that we cannot see.
	if err != nil || peer.Pid == 0 || pid <= 1 {
		return true
	}
	return os.Geteuid() == 0 && peer.Uid != 0 && !isRootless(pid, peer.Uid)
}

// isRootless reports whether a process is in a user namespace that user created.
func isRootless(pid int, user uint32) bool {
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", pid))
	if err != nil {
		return false
	}
	defer namespace.Close()
	owner, err := unix.IoctlGetUint32(int(namespace.Fd()), unix.NS_GET_OWNER_UID)
	return err == nil && owner == user
}

// take starts handling the intercepted calls of a container, or of a process that was started in
// the container later.
func (a *agent) take(c launch.Container, foreign bool) {
	i := a.instance
	p := a.program
	admitted := false
	i.service.do(func() {
		switch {
		case i.program != p:
		case p.group.container.Load() != nil:
			admitted = true
		case p.terminating && !foreign: // the program was stopped in the meantime
			unix.Kill(c.PID, unix.SIGKILL)
		default:
			if err := p.join(c.PID, foreign); err != nil {
				p.problem = err.Error()
				i.kill()
				return
			}
			admitted = true
		}
	})
	if !admitted {
		c.Notifications.Close()
		return
	}
	process, err := launch.Adopt(c.PID, c.Notifications, a.what)
	if err != nil {
		i.warn("failed to intercept the container's system calls", err)
		return
	}
	a.served = slices.DeleteFunc(a.served, func(p *launch.Process) bool {
		select {
		case <-p.Ended():
			return true
		default:
			return false
		}
	})
	a.served = append(a.served, process)
}

// join adds the container's processes to the program.
func (p *program) join(init int, foreign bool) error {
	if foreign {
		return noHandover("the container's process is not visible, perhaps because Roost itself runs in a container")
	}
	container, err := group.Of(init)
	if err != nil {
		return noHandover("the container runs as another user, and Roost is not root")
	}
	p.group.container.Store(container)
	p.group.agent.instance.recordProgram(p)
	if above := group.ChildAbove(init); above != p.process.PID {
		p.group.monitor.Store(int64(above))
	}
	return nil
}

// hold stops accept, and stops handling the container's calls. It does nothing on a nil agent.
func (a *agent) hold() {
	if a == nil {
		return
	}
	a.listener.SetDeadline(time.Unix(1, 0))
	<-a.accepting
	for _, p := range a.served {
		a.saved = append(a.saved, p.Saved())
	}
}

// release undoes hold.
func (a *agent) release() {
	if a == nil {
		return
	}
	for _, p := range a.served {
		p.Continue()
	}
	a.saved = nil
	a.listener.SetDeadline(time.Time{})
	a.begin()
}

func (a *agent) begin() {
	a.accepting = make(chan struct{})
	a.instance.service.running.Go(a.accept)
}

// savedContainer is the container-specific part of savedProgram.
type savedContainer struct {
	Path     string
	Listener int
	Served   []launch.Saved
	Group    *group.Saved // nil if the container has not started
	Monitor  int64
}

func (p *processes) save(number func(syscall.Conn) int) *savedContainer {
	if p.agent == nil {
		return nil
	}
	saved := &savedContainer{Path: p.agent.path, Listener: number(p.agent.listener), Served: p.agent.saved, Monitor: p.monitor.Load()}
	if container := p.container.Load(); container != nil {
		g := container.Saved()
		saved.Group = &g
	}
	return saved
}

// resumeProcesses restores a program's process groups and container agent after an upgrade.
func (i *instance) resumeProcesses(p *program, own group.Saved, saved *savedContainer) error {
	g, err := group.Resume(own)
	if err != nil || saved == nil {
		p.group = &processes{Group: g}
		return err
	}
	a := &agent{instance: i, program: p, what: i.describe(p, false), path: saved.Path}
	unix.CloseOnExec(saved.Listener)
	file := os.NewFile(uintptr(saved.Listener), "container")
	defer file.Close()
	listener, err := net.FileListener(file)
	if err != nil {
		return err
	}
	a.listener = listener.(*net.UnixListener)
	a.listener.SetUnlinkOnClose(false)
	all := &processes{Group: g, docker: true, agent: a}
	p.group = all
	all.monitor.Store(saved.Monitor)
	if saved.Group != nil {
		container, err := group.Resume(*saved.Group)
		if err != nil {
			return err
		}
		all.container.Store(container)
	}
	for _, from := range saved.Served {
		process, err := launch.Resume(from, a.what)
		if err != nil {
			return err
		}
		a.served = append(a.served, process)
	}
	a.begin()
	return nil
}
