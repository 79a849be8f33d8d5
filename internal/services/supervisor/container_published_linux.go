package supervisor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/services/group"
	"roost/internal/services/lifecycle"
)

// published is a container that cannot take over our listener. The balancer forwards its clients
// to a port that the engine publishes on loopback, and the engine's commands stop it. The service's
// goroutine owns the exported fields, which are saved for an upgrade.
type published struct {
	HostNetwork bool
	OwnKernel   bool   // its sockets are not in /proc
	Port        uint16 // on the host; 0 until the container has started
	PID         int    // of its first process; 0 if that is not visible, or has not started
	Signaled    bool

	stop context.CancelFunc // makes monitorPublished send the stop signal
}

// containerState is the part of the output of "docker container inspect" that we use.
type containerState struct {
	ID              string
	State           struct{ Pid int }
	Config          struct{ StopSignal any } // a name or, in Podman 4, a number
	NetworkSettings struct {
		Ports map[string][]struct{ HostIP, HostPort string }
	}
}

// stopSignal returns the signal with which the container's image or command asks to be stopped. c may be nil.
func (c *containerState) stopSignal() unix.Signal {
	if c == nil {
		return unix.SIGTERM
	}
	name := strings.TrimPrefix(strings.ToUpper(fmt.Sprint(c.Config.StopSignal)), "SIG")
	number, _ := strconv.Atoi(name)
	if offset, isRealTime := strings.CutPrefix(name, "RTMIN+"); isRealTime { // as for systemd
		number, _ = strconv.Atoi(offset)
		number += firstRealTimeSignal
	}
	return cmp.Or(unix.Signal(number), unix.SignalNum("SIG"+name), unix.SIGTERM)
}

// firstRealTimeSignal is SIGRTMIN, as both engines define it.
const firstRealTimeSignal = 34

// hostPort returns the port on 127.0.0.1 that leads to a port of the container, or 0. It prefers
// the same number if there are several.
func (c *containerState) hostPort(port uint16) (found uint16) {
	for _, b := range c.NetworkSettings.Ports[fmt.Sprint(port, "/tcp")] {
		n, _ := strconv.ParseUint(b.HostPort, 10, 16)
		if found != port && slices.Contains([]string{"", "0.0.0.0", "127.0.0.1"}, b.HostIP) {
			found = uint16(n)
		}
	}
	return found
}

// visiblePID returns the container's first process, or 0 if that ID may mean another process in our
// /proc, as it does if the engine runs in a virtual machine.
func (c *containerState) visiblePID() int {
	for _, file := range []string{"cgroup", "mountinfo"} {
		if text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", c.State.Pid, file)); c.ID != "" && strings.Contains(string(text), c.ID) {
			return c.State.Pid
		}
	}
	return 0
}

// monitorPublished starts the goroutine that follows a published container until p has ended.
func (i *instance) monitorPublished(p *program) {
	ctx, cancel := context.WithCancel(context.Background())
	wanted, stop := context.WithCancel(ctx)
	p.group.published.stop = stop
	if p.terminating {
		stop()
	}
	saved := *p.group.published
	port := i.machine.Service.Port
	starting := i.machine.State == lifecycle.Starting
	i.service.running.Go(func() {
		defer cancel()
		<-p.ended
	})
	if saved.Signaled {
		return
	}
	i.service.running.Go(func() {
		c := p.group.engine.awaitContainer(ctx)
		if c == nil {
			return
		}
		pid := 0
		if !saved.OwnKernel {
			pid = c.visiblePID()
		}
		hostPort := c.hostPort(port)
		if saved.HostNetwork {
			hostPort = port
		}
		i.service.do(func() {
			p.group.published.Port = hostPort
			p.group.published.PID = pid
			if hostPort == 0 && !p.terminating {
				p.problem = fmt.Sprintf("the container's port %d was not published; attach the container to a bridge network that is not internal", port)
				stop()
			}
		})
		if starting && i.awaitPublishedListen(wanted, p, pid, port, hostPort) {
			i.service.do(func() { i.awaitReady(p) })
		}
		<-wanted.Done()
		p.group.engine.signal(ctx, c, pid, hostPort == 0)
		i.service.do(func() { p.group.published.Signaled = true })
	})
}

// awaitContainer polls until the instance has a running container. It returns nil if ctx is done
// first.
func (e *containerEngine) awaitContainer(ctx context.Context) *containerState {
	for began := time.Now(); sleep(ctx, pollInterval(began, 50*time.Millisecond)); {
		if c := e.findContainer(ctx); c != nil { // if the engine fails, so does the service's command
			return c
		}
	}
	return nil
}

// findContainer returns the instance's running container, or nil. e may be nil.
func (e *containerEngine) findContainer(ctx context.Context) *containerState {
	if e == nil {
		return nil
	}
	ids, _ := e.list(ctx, "running", "paused") // a frozen container may count as paused
	if len(ids) == 0 {
		return nil
	}
	var found []containerState
	text, _ := e.run(ctx, "container", "inspect", ids[0])
	if json.Unmarshal([]byte(text), &found) != nil || len(found) != 1 || found[0].State.Pid <= 0 {
		return nil
	}
	return &found[0]
}

// pollInterval returns a tenth of the time since began, between least and a second.
func pollInterval(began time.Time, least time.Duration) time.Duration {
	return min(max(time.Since(began)/10, least), time.Second)
}

// awaitPublishedListen polls until the program in a container listens. The published port is no
// sign of that, because the engine's proxy opens it first. It returns false if ctx is done first.
func (i *instance) awaitPublishedListen(ctx context.Context, p *program, pid int, port, hostPort uint16) bool {
	reported := ""
	for began := time.Now(); sleep(ctx, pollInterval(began, 10*time.Millisecond)); {
		var err error
		if pid == 0 {
			err = probePublished(ctx, hostPort)
		} else {
			err = checkListeners(listeners(fmt.Sprint("/proc/", pid, "/net")), port, p.group.published.HostNetwork)
		}
		if err == nil {
			return true
		}
		if why := err.Error(); why != reported {
			reported = why
			i.service.do(func() { i.step(lifecycle.NotReady{Instance: p.number, Why: why}) })
		}
	}
	return false
}

// checkListeners returns nil if one of a container's listeners is reachable from the host on port.
func checkListeners(all []netip.AddrPort, port uint16, hostNetwork bool) error {
	err := fmt.Errorf(`nothing listens on port %d in its container; set "port" to the port that the program binds`, port)
	for _, l := range all {
		if l.Port() != port {
			continue
		}
		if hostNetwork || !l.Addr().IsLoopback() {
			return nil
		}
		err = fmt.Errorf("it listens only on %s in its container; make it listen on 0.0.0.0", l)
	}
	return err
}

// proxyCloseTime is how long an engine's proxy may take to close a connection that the container
// has refused.
const proxyCloseTime = time.Second

// probePublished tests a container whose sockets we cannot list. It returns nil if a connection to
// the published port stays open or receives data.
func probePublished(ctx context.Context, port uint16) error {
	conn, err := (&net.Dialer{Timeout: checkTime}).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		return fmt.Errorf("its published port is unreachable; run Roost in the network of the engine's host: %w", err)
	}
	defer conn.Close()
	conn.SetReadDeadline(time.Now().Add(proxyCloseTime))
	if _, err := conn.Read(make([]byte, 1)); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return errors.New(`its published port closes connections; make the program listen on 0.0.0.0 and on "port"`)
	}
	return nil
}

// signal sends a container its stop signal. If that would have no effect, it sends SIGTERM, or else SIGKILL. pid is as in published.
func (e *containerEngine) signal(ctx context.Context, c *containerState, pid int, kill bool) {
	sig := c.stopSignal()
	if pid != 0 && group.Discards(pid, sig) {
		sig = unix.SIGTERM
	}
	if kill || (pid != 0 && group.Discards(pid, sig)) {
		sig = unix.SIGKILL
	}
	// An error usually means that the container has exited. Otherwise the stop times out.
	e.run(ctx, "kill", "--signal", strconv.Itoa(int(sig)), c.ID)
}

// removeUnjoined removes the containers of p that we cannot stop by signals. It must not run on the
// service's goroutine.
func (i *instance) removeUnjoined(p *program) {
	if p.group.engine == nil || p.group.container.Load() != nil {
		return
	}
	err := p.group.engine.removeContainers()
	i.service.do(func() {
		// If the engine never responded, the command has already reported that.
		if !errors.Is(err, errNoEngine) || (p.group.published != nil && p.group.published.Port != 0) {
			i.warn("failed to remove its container", err)
		}
	})
}

// relayPort returns the port on 127.0.0.1 at which a relayed program is reachable.
func (i *instance) relayPort() uint16 {
	if p := i.program; p != nil && p.group.published != nil && p.group.published.Port != 0 {
		return p.group.published.Port
	}
	return i.machine.Service.Port
}
