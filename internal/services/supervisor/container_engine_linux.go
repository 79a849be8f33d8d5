package supervisor

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/services/launch"
	"roost/internal/services/lifecycle"
)

// containerEngine controls one instance's containers through the docker or podman command. It is for
// containers whose processes we cannot signal. Its JSON is saved for an upgrade, and for the
// supervisor that follows a killed one.
type containerEngine struct {
	Command     []string // the words before a subcommand
	Dir         string
	Environment []string
	Credential  *syscall.Credential
	Label       string // NAME=VALUE; all containers of the instance have it

	// service, if not nil, starts the commands. That excludes upgrades, during which a command
	// would inherit our descriptors.
	service *service
}

const (
	engineTime      = 30 * time.Second // timeout for an engine's command
	engineCheckTime = 3 * time.Second  // timeout for obstacle, which blocks the service's goroutine
)

// newContainerEngine returns the engine for a program. It omits the variables that are meant for
// the container, since they may hold secrets that must not be saved.
func newContainerEngine(command []string, what *launch.Program, name string) *containerEngine {
	host, _ := os.Hostname() // supervisors in several containers may share an engine
	e := &containerEngine{Command: command, Dir: what.Dir, Credential: what.Credential, Label: "roost.service=" + name + "@" + host}
	for _, v := range what.Environment {
		prefixes := []string{"PATH=", "HOME=", "USER=", "TMPDIR=", "DOCKER_", "CONTAINER_", "CONTAINERS_", "STORAGE_", "XDG_", "DBUS_"}
		if slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(v, prefix) }) {
			e.Environment = append(e.Environment, v)
		}
	}
	return e
}

// run runs a subcommand and returns its standard output.
func (e *containerEngine) run(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, engineTime)
	defer cancel()
	cmd, err := launch.Program{Command: slices.Concat(e.Command, args), Dir: e.Dir, Environment: e.Environment, Credential: e.Credential}.Cmd(ctx)
	if err != nil {
		return "", err
	}
	var stdout, stderr bytes.Buffer
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.WaitDelay = time.Second
	if e.service == nil {
		err = cmd.Start()
	} else if !e.service.do(func() { err = cmd.Start() }) {
		err = errors.New("the service was removed")
	}
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		words := lifecycle.ExitReason(stderr.String())
		if words != "" {
			words = core.OutputMark + words
		}
		return "", fmt.Errorf("%s %s: %v%s", path.Base(e.Command[0]), args[0], err, words)
	}
	return strings.TrimSpace(stdout.String()), nil
}

// obstacle returns why the engine's containers cannot take over a listener, or "". It returns
// errRemote if they cannot be reached at all, and another error if the engine does not respond.
func (e *containerEngine) obstacle(podman bool) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), engineCheckTime)
	defer cancel()
	if podman {
		return e.podmanObstacle(ctx)
	}
	endpoint, err := e.run(ctx, "context", "inspect", "--format", "{{.Endpoints.docker.Host}}")
	if err != nil {
		return "", err
	}
	if isRemote(endpoint) {
		return "", fmt.Errorf("%w (%s); run Roost there, or start the container yourself and make it a node of a pool", errRemote, endpoint)
	}
	text, err := e.run(ctx, "version", "--format", "{{json .Server}}")
	if err != nil {
		return "", err
	}
	var d daemon
	if err := json.Unmarshal([]byte(text), &d); err != nil || d.Version == "" {
		return "", fmt.Errorf("cannot read Docker's version%s%q", core.OutputMark, text)
	}
	d.process = &unix.Ucred{Pid: 1} // behind a TCP port, assume root on this host
	if socket, ok := strings.CutPrefix(endpoint, "unix://"); ok {
		d.process, err = listenerOf(ctx, socket)
		if err != nil {
			return "", err
		}
	}
	var host unix.Utsname
	unix.Uname(&host)
	return d.obstacle(os.Geteuid(), unix.ByteSliceToString(host.Release[:])), nil
}

var errRemote = errors.New("the Docker daemon is on another host")

func isRemote(endpoint string) bool {
	u, err := url.Parse(endpoint)
	return err == nil && (u.Scheme == "tcp" || u.Scheme == "ssh") && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback()
}

// daemon describes a Docker daemon.
type daemon struct {
	Version, KernelVersion string
	process                *unix.Ucred
}

func (d daemon) obstacle(user int, kernel string) string {
	switch {
	case isBefore(d.Version, 23, 0):
		return "Docker " + d.Version + " is older than version 23"
	case d.KernelVersion != "" && d.KernelVersion != kernel:
		return "Docker runs in a virtual machine"
	case d.process.Pid == 0:
		return "the Docker daemon's processes are not visible, perhaps because Roost itself runs in a container"
	case user != 0 && int(d.process.Uid) != user:
		return "the Docker daemon runs as another user, and Roost is not root"
	}
	return ""
}

func (e *containerEngine) podmanObstacle(ctx context.Context) (string, error) {
	if slices.ContainsFunc(e.Environment, func(v string) bool {
		return strings.HasPrefix(v, "CONTAINER_HOST=") || strings.HasPrefix(v, "CONTAINER_CONNECTION=")
	}) {
		return "Podman runs the container through its service", nil
	}
	text, err := e.run(ctx, "--version")
	if _, version, _ := strings.Cut(text, " version "); isBefore(version, 4, 3) {
		return "Podman " + version + " is older than version 4.3", nil
	}
	return "", err
}

// isBefore reports whether version is older than major.minor. It returns false for a version
// without numbers, such as that of a development build.
func isBefore(version string, major, minor int) bool {
	var have [2]int
	n, _ := fmt.Sscanf(version, "%d.%d", &have[0], &have[1])
	return n == 2 && slices.Compare(have[:], []int{major, minor}) < 0
}

// listenerOf returns the credentials of the process that listens on a unix socket.
func listenerOf(ctx context.Context, socket string) (peer *unix.Ucred, err error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return peerOf(conn.(*net.UnixConn))
}

// list returns the IDs of the instance's containers that are in one of states, or in any state if
// none is given.
func (e *containerEngine) list(ctx context.Context, states ...string) ([]string, error) {
	args := []string{"ps", "--all", "--quiet", "--no-trunc", "--filter", "label=" + e.Label}
	for _, state := range states {
		args = append(args, "--filter", "status="+state)
	}
	text, err := e.run(ctx, args...)
	return strings.Fields(text), err
}

// errNoEngine means that the engine's containers could not be listed.
var errNoEngine = errors.New("cannot list containers")

// removeContainers kills and removes the instance's containers that have not exited, and waits
// until their names are free.
func (e *containerEngine) removeContainers() error {
	ctx, cancel := context.WithTimeout(context.Background(), engineTime)
	defer cancel()
	ids, err := e.list(ctx, "created", "running", "paused")
	if err != nil {
		return fmt.Errorf("%w: %w", errNoEngine, err)
	}
	for len(ids) > 0 {
		// Podman's rm would first wait for a graceful stop. Both commands fail if "--rm" is faster.
		e.run(ctx, append([]string{"kill"}, ids...)...)
		_, failed := e.run(ctx, append([]string{"rm", "--force"}, ids...)...)
		left, err := e.list(ctx)
		if err != nil {
			return errors.Join(failed, err)
		}
		ids = slices.DeleteFunc(ids, func(id string) bool { return !slices.Contains(left, id) })
		if len(ids) > 0 && !sleep(ctx, 100*time.Millisecond) {
			return cmp.Or(failed, ctx.Err())
		}
	}
	return nil
}
