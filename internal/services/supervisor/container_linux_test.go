package supervisor

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moby/profiles/seccomp"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/services/launch"
	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/budgettest"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// libraries returns the directories that this binary needs in a container.
func libraries() (paths []string) {
	for _, path := range []string{"/lib", "/lib64", "/usr"} {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			paths = append(paths, path)
		}
	}
	return paths
}

// runContainer stands in for "docker run --rm --bundles DIR IMAGE COMMAND...". It applies the options as the daemon would, and then
// executes runc. The image consists of this binary, and its network has only lo.
func runContainer(words []string) error {
	var env []string
	profile := ""
	bundles := ""
	server := "/server"
	if words[0] != "run" {
		return errors.New("unknown command " + words[0])
	}
	words = words[1:]
	for ; strings.HasPrefix(words[0], "-"); words = words[1:] {
		switch option := words[0]; option {
		case "--rm":
		case "--security-opt", "--env", "--label", "--bundles", "--server":
			words = words[1:]
			switch option {
			case "--security-opt":
				profile = strings.TrimPrefix(words[0], "seccomp=")
			case "--env":
				env = append(env, words[0])
			case "--bundles":
				bundles = words[0]
			case "--server":
				server = words[0]
			}
		default:
			return errors.New("unknown option " + option)
		}
	}
	if words[0] != "shop" {
		return fmt.Errorf("docker: Error response from daemon: pull access denied for %s, repository does not exist or may require 'docker login'\n\nRun 'docker run --help' for more information", words[0])
	}
	id := fmt.Sprintf("roost-test-%d", time.Now().UnixNano())
	bundle := filepath.Join(bundles, id)
	if err := os.MkdirAll(filepath.Join(bundle, "rootfs"), 0o755); err != nil {
		return err
	}
	make := exec.Command("runc", "spec", "--bundle", bundle)
	if os.Geteuid() != 0 {
		make.Args = append(make.Args, "--rootless")
	}
	if output, err := make.CombinedOutput(); err != nil {
		return fmt.Errorf("runc spec: %w: %s", err, output)
	}
	file := filepath.Join(bundle, "config.json")
	text, err := os.ReadFile(file)
	var spec specs.Spec
	if err := errors.Join(err, json.Unmarshal(text, &spec)); err != nil {
		return err
	}
	spec.Process.Terminal = false
	spec.Process.Args = append([]string{server}, words[1:]...)
	spec.Process.Env = append(env, "PATH=/usr/bin:/bin")
	binary, err := filepath.EvalSymlinks("/proc/self/exe")
	if err != nil {
		return err
	}
	spec.Mounts = append(spec.Mounts, specs.Mount{Destination: "/server", Source: binary, Type: "bind", Options: []string{"bind", "ro"}})
	for _, path := range libraries() {
		spec.Mounts = append(spec.Mounts, specs.Mount{Destination: path, Source: path, Type: "bind", Options: []string{"bind", "ro"}})
	}
	if profile != "" {
		if text, err = os.ReadFile(profile); err != nil {
			return err
		}
		spec.Linux.Seccomp, err = seccomp.LoadProfile(string(text), &spec)
		if err != nil {
			return err
		}
	}
	if text, err = json.Marshal(&spec); err != nil {
		return err
	}
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return err
	}
	runc, err := exec.LookPath("runc")
	if err != nil {
		return err
	}
	return syscall.Exec(runc, []string{"runc", "--root", filepath.Join(bundles, "state"), "run", "--bundle", bundle, id}, os.Environ())
}

// docker returns the first words of a command for runContainer.
func docker(t *testing.T) []string {
	t.Helper()
	command(t, "runc")
	if os.Geteuid() != 0 {
		try := exec.Command("true")
		try.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER}
		if err := try.Run(); err != nil {
			t.Skip("no user namespaces: ", err)
		}
	}
	dir, err := os.MkdirTemp("", "containers")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		state := filepath.Join(dir, "state")
		left, _ := os.ReadDir(state)
		for _, container := range left { // left behind if its command was killed
			if output, err := exec.Command("runc", "--root", state, "delete", container.Name()).CombinedOutput(); err != nil && !strings.Contains(string(output), "does not exist") {
				t.Errorf("runc delete: %v: %s", err, output)
				exec.Command("runc", "--root", state, "delete", "--force", container.Name()).Run()
			}
		}
		os.RemoveAll(dir)
	})
	binary, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "docker")
	if err := os.Symlink(binary, path); err != nil {
		t.Fatal(err)
	}
	return []string{path, "run", "--rm", "--bundles", dir}
}

// podman returns the first words of a real Podman command that uses temporary storage.
func podman(t *testing.T) []string {
	t.Helper()
	if _, err := exec.LookPath("podman"); err != nil {
		t.Skip(err)
	}
	dir, err := os.MkdirTemp("", "podman")
	if err != nil {
		t.Fatal(err)
	}
	binary, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	global := []string{"podman", "--root", filepath.Join(dir, "storage"), "--runroot", filepath.Join(dir, "run"), "--tmpdir", filepath.Join(dir, "tmp"),
		"--storage-driver", "vfs", "--cgroup-manager", "cgroupfs", "--events-backend", "file", "--runtime", "runc"}
	t.Cleanup(func() {
		if os.Geteuid() != 0 { // stops the process that holds rootless Podman's namespaces
			exec.Command(global[0], append(global[1:], "system", "migrate")...).Run()
		}
		os.RemoveAll(dir)
	})
	root := filepath.Join(dir, "rootfs")
	if err := os.Mkdir(root, 0o755); err != nil {
		t.Fatal(err)
	}
	words := append(slices.Clone(global), "run", "--rm", "--network", "none", "--ulimit", "nofile=1024:1024", "--ulimit", "nproc=4096:4096", "--volume", binary+":/server:ro")
	for _, path := range libraries() {
		words = append(words, "--volume", path+":"+path+":ro")
	}
	words = append(words, "--rootfs", root)
	try := exec.Command(words[0], append(words[1:], "/server", "status", filepath.Join(dir, "none"))...)
	if output, err := try.CombinedOutput(); err != nil {
		t.Skipf("podman does not work here: %v\n%s", err, output)
	}
	t.Cleanup(func() {
		waittest.Until(t, func() string { // Podman removes a container in the background if its command has exited
			left, err := exec.Command(global[0], append(global[1:], "ps", "--all", "--quiet")...).Output()
			if err != nil {
				t.Fatalf("list containers: %v", err)
			}
			if len(left) > 0 {
				return fmt.Sprintf("containers are left: %s", left)
			}
			return ""
		})
	})
	return words
}

// containers maps each container engine to a command that runs goServer in a container.
var containers = map[string]func(*testing.T) []string{
	"docker": func(t *testing.T) []string { return append(docker(t), "shop", "serve", "3000") },
	"podman": func(t *testing.T) []string { return append(podman(t), "/server", "serve", "3000") },
}

func TestContainersServeQueuedConnections(t *testing.T) {
	t.Parallel()
	for name, run := range containers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command := run(t)
			h := newHost(t)
			h.apply(core.Service{Command: command})
			address := h.address()
			requestConcurrently(t, 100, address)
			if err := h.Stop(t.Context(), "shop"); err != nil {
				t.Fatal(err)
			}
			h.untilState("stopped")
			requestConcurrently(t, 100, address)
			if s := h.untilState("running"); s.Starts != 2 || s.Problem != "" || s.Relayed != "" {
				t.Errorf("status = %+v, want 2 starts, no problem and no relaying", s)
			}
		})
	}
}

func TestContainersFreezeAndWake(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	for name, run := range containers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command := run(t)
			h := newHost(t)
			h.apply(core.Service{Command: command, Freeze: 100 * time.Millisecond})
			address := h.address()
			c, err := net.Dial("tcp", address)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if err := requestOn(c, false); err != nil {
				t.Fatal(err)
			}
			frozen := h.untilState("frozen")
			before := h.cpu()
			time.Sleep(300 * time.Millisecond)                        // the period of the measurement
			if used := h.cpu() - before; used > 10*time.Millisecond { // the container engine's own process is not frozen
				t.Errorf("the frozen container used %v of CPU time, want at most 10ms", used)
			}
			if err := requestOnce(address); err != nil {
				t.Errorf("request to the frozen container on a new connection: %v", err)
			}
			h.until("frozen again", func(s protocol.Status) bool { return s.State == "frozen" && s.Since.After(frozen.Since) })
			if err := requestOn(c, false); err != nil {
				t.Errorf("request to the frozen container on an open connection: %v", err)
			}
			c.Close()
			if err := h.Stop(t.Context(), "shop"); err != nil {
				t.Fatal(err)
			}
			if s := h.untilState("stopped"); s.Starts != 1 || s.Problem != "" {
				t.Errorf("status after Stop = %+v, want 1 start and no problem", s)
			}
		})
	}
}

// If the container engine's process dies, the container must not keep running with the old listener.
func TestContainerStopsWhenItsCommandExits(t *testing.T) {
	t.Parallel()
	command := containers["docker"](t)
	h := newHost(t)
	h.apply(core.Service{Command: command})
	address := h.address()
	requestConcurrently(t, 10, address)
	for i := range 3 {
		all, err := h.Status(t.Context())
		if err != nil || all[0].Processes != 1 {
			t.Fatalf("Status() = %+v, %v; want 1 process", all, err)
		}
		killNamed(t, "runc", filepath.Dir(command[0]))
		h.until("stopped after the crash", func(s protocol.Status) bool { return s.State == "stopped" && s.Crashes == i+1 })
		requestConcurrently(t, 10, address)
	}
}

// killNamed kills the processes of the program name whose arguments contain word.
func killNamed(t *testing.T, name, word string) {
	t.Helper()
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	killed := 0
	for _, file := range files {
		text, _ := os.ReadFile(file)
		var pid int
		fmt.Sscanf(file, "/proc/%d/", &pid)
		if first, rest, _ := strings.Cut(string(text), "\x00"); filepath.Base(first) == name && strings.Contains(rest, word) {
			killed++
			syscall.Kill(pid, syscall.SIGKILL)
		}
	}
	if killed == 0 {
		t.Fatalf("found no %s process with %q in its arguments", name, word)
	}
}

func TestUpgradeKeepsContainersRunning(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	command := containers["docker"](t)
	h := newHost(t)
	h.apply(core.Service{Command: command}, core.Service{ID: "frozen", Command: command, Freeze: 100 * time.Millisecond})
	address := h.address()
	frozen := h.untilOf("frozen", "bound to an address", func(s protocol.Status) bool { return s.Address != "" }).Address
	requestConcurrently(t, 4, frozen)
	h.untilOf("frozen", "frozen", func(s protocol.Status) bool { return s.State == "frozen" })
	stop := startLoad(t, 4, address)
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for i := range 4 {
		if err := h.Upgrade(t.Context(), path); err != nil {
			t.Fatal(err)
		}
		if err := h.Restart(t.Context(), "shop"); err != nil {
			t.Fatal(err)
		}
		h.until("started again", func(s protocol.Status) bool { return s.State == "running" && s.Starts > i+1 })
	}
	t.Log(stop(), "requests")
	requestConcurrently(t, 4, frozen)
	if s := h.untilOf("frozen", "running", func(s protocol.Status) bool { return s.State != "" }); s.Starts != 1 {
		t.Errorf("the frozen container was started %d times across the upgrades, want 1", s.Starts)
	}
}

// A container outlives a killed supervisor. The next supervisor stops it.
func TestContainersOfAKilledSupervisorEnd(t *testing.T) {
	t.Parallel()
	command := containers["docker"](t)
	address := porttest.Free(t)
	h := newHost(t)
	h.apply(core.Service{Command: command, Freeze: 100 * time.Millisecond, Listeners: []string{address}})
	requestConcurrently(t, 4, address)
	h.untilState("frozen")
	h.kill()
	h.leave()
	h.start()
	h.apply(core.Service{Command: command, Listeners: []string{address}})
	requestConcurrently(t, 40, address) // a connection to the old, frozen container would hang
}

// The service's problem includes the error message from Docker's or Podman's output.
func TestContainerStartFailuresAreExplained(t *testing.T) {
	t.Parallel()
	services := []core.Service{}
	words := map[core.ServiceID]string{}
	add := func(id core.ServiceID, want string, command ...string) {
		services = append(services, core.Service{ID: id, Command: command})
		words[id] = want
	}
	add("image", "exited with status 125 after TIME; last output: pull access denied for my/app, .*", append(docker(t), "my/app")...)
	add("program", `exited with status 1 after TIME; last output: .*exec: .*/no/server.*no such file or directory.*`, append(docker(t), "--server", "/no/server", "shop")...)
	if _, err := exec.LookPath("docker"); err == nil {
		add("daemon", "exited with status 125 after TIME; last output: Cannot connect to the Docker daemon at unix:///no/docker.sock. Is the docker daemon running.",
			"docker", "--host", "unix:///no/docker.sock", "run", "--rm", "my/app")
	}
	if _, err := exec.LookPath("podman"); err == nil {
		command := podman(t)
		run := slices.Index(command, "run")
		add("podman", "exited with status 125 after TIME; last output: my/app: image not known", append(slices.Clone(command[:run+1]), "--pull", "never", "my/app")...)
		add("detached", `the command must stay in the foreground; remove "--detach" \(-d\)`,
			append(slices.Insert(slices.Clone(command), run+1, "--detach"), "/server", "serve", "4000")...)
	}
	h := newHost(t) // after docker and podman, so that its cleanup runs first
	h.apply(services...)
	for id := range words {
		if err := h.Wake(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	for id, want := range words {
		s := h.untilOf(id, "refusing", func(s protocol.Status) bool { return s.Refusing })
		if want = strings.ReplaceAll(want, "TIME", "[0-9.]+ m?s"); !regexp.MustCompile("^"+want+"$").MatchString(s.Problem) || s.Relayed != "" {
			t.Errorf("problem of service %s:\ngot  %s\nwant %s\nand no relaying; status: %+v", id, s.Problem, want, s)
		}
	}
}

func TestCommandWithOwnSeccompProfileIsRelayed(t *testing.T) {
	t.Parallel()
	profile := filepath.Join(t.TempDir(), "profile.json")
	write(t, profile, `{"defaultAction": "SCMP_ACT_ALLOW"}`)
	command := append(docker(t), "--security-opt", "seccomp="+profile, "shop", "serve", "3000")
	h := newHost(t)
	h.apply(core.Service{Command: command})
	if err := h.Wake(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	want := `cannot hand over a listener: the command sets its own seccomp profile with "--security-opt"`
	if s := h.until("relayed", func(s protocol.Status) bool { return s.Relayed != "" }); s.Relayed != want {
		t.Errorf("Relayed = %q, want %q", s.Relayed, want)
	}
}

// The Docker client reads the seccomp profile and sends its text to the daemon, so a fake daemon is enough.
func TestDockerCreateRequest(t *testing.T) {
	t.Parallel()
	path, err := exec.LookPath("docker")
	if err != nil {
		t.Skip(err)
	}
	h := newHost(t)
	socket := filepath.Join(h.o.State, "docker")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	asked := make(chan string, 10)
	daemon := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.47")
		if strings.HasSuffix(r.URL.Path, "/containers/create") {
			text, _ := io.ReadAll(r.Body)
			select {
			case asked <- string(text):
			default:
			}
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusConflict)
			io.WriteString(w, `{"message": "Conflict. The container name \"/shop\" is already in use"}`)
		}
	})}
	go daemon.Serve(listener)
	defer daemon.Close()

	h.apply(core.Service{Command: []string{path, "--host", "unix://" + socket, "run", "--rm", "--name", "shop", "my/app"}})
	if err := h.Wake(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	s := h.until("refusing", func(s protocol.Status) bool { return s.Refusing })
	if !strings.HasSuffix(s.Problem, `; last output: Conflict. The container name "/shop" is already in use`) {
		t.Errorf("Problem = %q, want it to end with the daemon's name conflict error", s.Problem)
	}
	var create struct {
		Env        []string
		HostConfig struct{ SecurityOpt []string }
	}
	if err := json.Unmarshal([]byte(<-asked), &create); err != nil {
		t.Fatal(err)
	}
	if len(create.HostConfig.SecurityOpt) != 1 || !strings.HasPrefix(strings.Join(create.Env, " "), "ROOST_GROUP=") {
		t.Fatalf("create request = %+v, want one security option and ROOST_GROUP as the first variable", create)
	}
	text := strings.TrimPrefix(create.HostConfig.SecurityOpt[0], "seccomp=")
	spec := &specs.Spec{Process: &specs.Process{Capabilities: &specs.LinuxCapabilities{}}}
	profile, err := seccomp.LoadProfile(text, spec) // as the daemon does
	if err != nil {
		t.Fatal(err)
	}
	if profile.DefaultAction != specs.ActErrno || filepath.Dir(profile.ListenerPath) != filepath.Dir(h.o.Socket) {
		t.Errorf("profile has default action %s and listener path %s, want %s and a path beside %s", profile.DefaultAction, profile.ListenerPath, specs.ActErrno, h.o.Socket)
	}
	actions := map[string]specs.LinuxSeccompAction{}
	for _, rule := range profile.Syscalls {
		for _, name := range rule.Names {
			if name == "bind" && actions[name] != "" {
				t.Error("the profile has more than one rule for bind")
			}
			actions[name] = rule.Action
		}
	}
	if actions["bind"] != specs.ActNotify || actions["listen"] != specs.ActNotify || actions["accept"] != specs.ActAllow || actions["kexec_load"] != "" {
		t.Errorf("profile actions: bind %q, listen %q, accept %q, kexec_load %q; want notify, notify, allow and no rule",
			actions["bind"], actions["listen"], actions["accept"], actions["kexec_load"])
	}
}

// The kernel does not deliver SIGTERM to a container's init process unless it has a handler. Python and node.js have none.
func TestContainersStopWithoutSIGTERMHandler(t *testing.T) {
	t.Parallel()
	python := command(t, "/usr/bin/python3", "-m", "http.server", "3000") // containers mount /usr
	nodePath := command(t, "/usr/bin/node")[0]
	for name, words := range map[string][]string{
		"alone":      append([]string{"--server", python[0], "shop"}, python[1:]...),
		"in a shell": {"--server", "/usr/bin/sh", "shop", "-c", strings.Join(python, " ") + "; true"},
		"node.js, whose handler raises the signal again": append([]string{"--server", nodePath, "shop"}, node(t)[1:]...),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command := append(docker(t), words...)
			h := newHost(t)
			h.apply(core.Service{Command: command})
			requestConcurrently(t, 4, h.address())
			if err := h.Stop(t.Context(), "shop"); err != nil {
				t.Fatal(err)
			}
			h.untilState("stopped")
			h.mu.Lock()
			defer h.mu.Unlock()
			if log := strings.Join(h.logged, "\n"); strings.Contains(log, "was killed because") {
				t.Errorf("the container ran until the stop timeout:\n%s", log)
			}
		})
	}
}

// A root supervisor starts another user's container. That user needs access to a supervisor socket, but must gain no privileges from it.
func TestContainersGetTheirStopSignal(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	for name, options := range map[string][]string{"with the listener": nil, "on a published port": {"--network", "host", "--security-opt", "seccomp=unconfined"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			port := netip.MustParseAddrPort(porttest.Free(t)).Port()
			words := podman(t)
			if options != nil {
				at := slices.Index(words, "--network")
				words = slices.Delete(words, at, at+2)
			}
			script := fmt.Sprintf(`for name in INT TERM; do trap "echo $name >>/out/signals; exit" $name; done; /server serve %d & wait`, port)
			options = append(options, "--stop-signal", "SIGINT", "--volume", dir+":/out")
			words = append(slices.Insert(words, slices.Index(words, "run")+1, options...), "/usr/bin/sh", "-c", script)
			h := newHost(t)
			service := core.Service{Command: words, Port: port, Min: 1}
			h.apply(service)
			if s := h.untilState("running"); (s.Relayed != "") != (name == "on a published port") {
				t.Errorf("Relayed = %q, want a reason only for a published port", s.Relayed)
			}
			h.kill()
			h.leave()
			clear(h.states)
			h.start()
			h.apply(service)
			h.untilState("running")
			if err := h.End(t.Context(), 0); err != nil {
				t.Fatal(err)
			}
			if got, err := os.ReadFile(dir + "/signals"); string(got) != "INT\nINT\n" {
				t.Errorf("signals = %q, %v; want INT after the crash of the supervisor, and at the shutdown", got, err)
			}
		})
	}
}

func TestStopSignalIsReadInEachSpelling(t *testing.T) {
	for text, want := range map[string]unix.Signal{`"SIGINT"`: unix.SIGINT, `"quit"`: unix.SIGQUIT, `28`: unix.SIGWINCH, `"2"`: unix.SIGINT,
		`"SIGRTMIN+3"`: 37, `""`: unix.SIGTERM, `null`: unix.SIGTERM} {
		var c containerState
		if err := json.Unmarshal([]byte(`{"Config": {"StopSignal": `+text+`}}`), &c); err != nil || c.stopSignal() != want {
			t.Errorf("stopSignal for %s = %d, %v; want %d", text, c.stopSignal(), err, want)
		}
	}
}

func TestContainersOfOtherUsers(t *testing.T) {
	// Not parallel: a fork in another test could hold the new binary open for writing (ETXTBSY).
	if os.Geteuid() != 0 {
		t.Skip("only root can start programs of other users")
	}
	words := append(docker(t), "shop", "serve", "3000")
	dir := filepath.Dir(words[0])
	binary, err := os.ReadFile("/proc/self/exe")
	if err := errors.Join(err, os.Remove(words[0]), os.WriteFile(words[0], binary, 0o755), os.Chmod(dir, 0o755), os.Chown(dir, 65534, 65534)); err != nil {
		t.Fatal(err)
	}
	h := newHost(t)
	h.apply(core.Service{Command: words, User: "nobody"})
	requestConcurrently(t, 10, h.address())
	if s := h.untilState("running"); s.Relayed != "" || s.Problem != "" {
		t.Errorf("status = %+v, want no relaying and no problem", s)
	}
	if isRootless(os.Getpid(), 65534) {
		t.Error("isRootless(this process, 65534) = true, want false")
	}
}

// An interrupted start must not leave a container behind, or the next start would find its name in use.
func TestContainersAreRestartedWhileTheyStart(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	command := containers["podman"](t)
	command = slices.Insert(command, slices.Index(command, "run")+1, "--name", "shop")
	h := newHost(t)
	h.apply(core.Service{Command: command})
	if err := h.Wake(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	for i := range 10 {
		time.Sleep(time.Duration(i) * 40 * time.Millisecond) // varies the point at which the start is interrupted
		if err := h.Restart(t.Context(), "shop"); err != nil {
			t.Fatal(err)
		}
		h.until("started again", func(s protocol.Status) bool { return s.Starts >= i+2 })
	}
	requestConcurrently(t, 4, h.address())
	if s := h.untilState("running"); s.Problem != "" {
		t.Errorf("Problem after the restarts = %q, want none", s.Problem)
	}
}

// A runtime that connects while descriptors are exhausted is accepted later. Otherwise its container would hang.
func TestRuntimeIsAcceptedAfterDescriptorExhaustion(t *testing.T) {
	if budgettest.Delegate(t) { // the limit of open files applies to the whole process
		return
	}
	dir, err := os.MkdirTemp("", "agent") // t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	s := newService(&supervisor{o: Options{State: dir, Log: slog.New(slog.NewTextHandler(t.Output(), nil))}}, "shop", nil)
	a := &agent{instance: s.first, what: launch.Program{Command: []string{"docker"}}, path: filepath.Join(dir, "c")}
	if err := a.open(false); err != nil {
		t.Fatal(err)
	}
	defer s.running.Wait()
	defer a.close()
	a.begin()
	runtime, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(runtime)
	var before unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &before); err != nil {
		t.Fatal(err)
	}
	none := before
	none.Cur = 0
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &none); err != nil {
		t.Fatal(err)
	}
	err = unix.Connect(runtime, &unix.SockaddrUnix{Name: a.path})
	select {
	case <-a.accepting:
		t.Error("the accept loop exited when descriptors ran out")
	case <-time.After(100 * time.Millisecond):
	}
	if err := errors.Join(err, unix.Setrlimit(unix.RLIMIT_NOFILE, &before)); err != nil {
		t.Fatal(err)
	}
	unix.Shutdown(runtime, unix.SHUT_WR)
	if !pollFor(runtime, unix.POLLRDHUP, patience) {
		t.Error("the runtime's connection was not accepted after the descriptor limit was restored")
	}
}
