package e2e

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/testkit/waittest"
)

const (
	dockerGroup  = 4999               // the group that may use the engine's socket
	dockerSocket = "/run/docker.sock" // in the engine's own /run
)

// dockerEngine is a real Docker engine on a host of its own, with private mounts and cgroups. It
// cannot reach a registry. Programs started with command run on that host, where the engine has the
// default socket. They share the test's files, except /run and /opt, and its process IDs.
type dockerEngine struct {
	*host       // on and dial reach published ports and containers
	site  *site // for adding other hosts
	dir   string
	env   []string
	pid   int // of dockerd
}

// engineScript prepares the namespaces and runs dockerd. Its arguments are a data directory, the
// client, the Compose plugin or "", and the command. It mounts the programs where all users can run them.
const engineScript = `set -e
mount -t tmpfs -o mode=755 run /run
mount -t tmpfs data "$1"
mkdir /run/bin
for program in "$2" ${3:+"$3"}; do
	touch "/run/bin/${program##*/}"
	mount --bind "$program" "/run/bin/${program##*/}"
done
[ ! -d /opt ] || mount -t tmpfs opt /opt
mount -t cgroup2 cgroup /sys/fs/cgroup
mkdir /sys/fs/cgroup/engine /sys/fs/cgroup/commands
echo $$ >/sys/fs/cgroup/engine/cgroup.procs
shift 3
exec "$@"`

// newDockerEngine starts an engine, with extra flags for dockerd. The engine, its containers and
// all commands are killed when the test ends. The test is skipped without root or Docker 23.
func newDockerEngine(t testing.TB, flags ...string) *dockerEngine {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("SKIP: a Docker engine needs root")
	}
	dockerd := findDockerd(t)
	program(t, "runc")
	program(t, "iptables")
	client := findBeside(dockerd, "docker")
	if client == "" {
		t.Skip("SKIP: the docker command is not installed")
	}
	s := newSite(t, "docker")
	e := &dockerEngine{host: s.hosts["docker"], site: s, dir: shortDir(t)}
	e.env = []string{"PATH=/run/bin:" + filepath.Dir(dockerd) + ":" + os.Getenv("PATH") + ":/usr/sbin", "HOME=" + e.dir,
		"DOCKER_HOST=unix://" + dockerSocket, "DOCKER_CONFIG=" + e.dir + "/client"}
	mustRun(t, e.dir, "sh", "-c", "mkdir -p data client/cli-plugins && echo {} | tee daemon.json >client/config.json && "+
		"ln -s /run/bin/docker-compose client/cli-plugins && chmod -R a+rX .")

	cmd := exec.Command("sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, newCgroup(t),
		"nsenter", "--net=/run/netns/"+e.ns, "unshare", "--mount", "--cgroup",
		"sh", "-c", engineScript, "sh", e.dir+"/data", client, findBeside(dockerd, "docker-compose"),
		dockerd, "--config-file", e.dir+"/daemon.json", "--data-root", e.dir+"/data", "--host", "unix://"+dockerSocket,
		"--group", strconv.Itoa(dockerGroup), "--exec-opt", "native.cgroupdriver=cgroupfs", "--dns", "127.0.0.1",
		"--default-ulimit", "nofile=4096:4096")
	cmd.Args = append(cmd.Args, flags...)
	cmd.Env = e.env
	daemon := start(t, cmd)
	e.pid = cmd.Process.Pid
	waittest.Until(t, func() string {
		select {
		case <-daemon.gone:
			t.Skipf("SKIP: dockerd does not start on this machine\n%s", daemon.stderr.tail(5))
		default:
		}
		if log := daemon.stderr.tail(maxLines); !strings.Contains(log, "API listen on "+dockerSocket) {
			return "dockerd is starting:\n" + daemon.stderr.tail(5)
		}
		return ""
	})
	return e
}

// findDockerd returns the first dockerd in PATH that has version 23 or later.
func findDockerd(t testing.TB) string {
	t.Helper()
	version := regexp.MustCompile(`version (\d+)\.`)
	for _, dir := range append(filepath.SplitList(os.Getenv("PATH")), "/usr/sbin") {
		path := filepath.Join(dir, "dockerd")
		out, _ := exec.Command(path, "--version").Output()
		if m := version.FindSubmatch(out); m != nil {
			if major, _ := strconv.Atoi(string(m[1])); major >= 23 {
				return path
			}
		}
	}
	t.Skip("SKIP: dockerd 23 or later is not installed")
	return ""
}

// findBeside returns the path of a program that belongs to dockerd, or "".
func findBeside(dockerd, name string) string {
	for _, candidate := range []string{filepath.Join(filepath.Dir(dockerd), name), "/usr/libexec/docker/cli-plugins/" + name, name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path
		}
	}
	return ""
}

// newCgroup creates a cgroup below the test's own. Its processes are killed when the test ends.
func newCgroup(t testing.TB) string {
	t.Helper()
	mount := regexp.MustCompile(`(?m)^\S+ (\S+) cgroup2 `).FindStringSubmatch(readText(t, "/proc/mounts"))
	own := regexp.MustCompile(`(?m)^0::(.*)`).FindStringSubmatch(readText(t, "/proc/self/cgroup"))
	if mount == nil || own == nil {
		t.Skip("SKIP: a Docker engine needs cgroup v2")
	}
	dir, err := os.MkdirTemp(filepath.Join(mount[1], own[1]), "roost-docker-")
	if err != nil {
		t.Skip("SKIP: cannot create a cgroup: ", err)
	}
	t.Cleanup(func() {
		waittest.Until(t, func() string {
			os.WriteFile(dir+"/cgroup.kill", []byte("1"), 0)
			var groups []string
			filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
				if err == nil && entry.IsDir() {
					groups = append(groups, path)
				}
				return nil
			})
			for _, group := range slices.Backward(groups) {
				if err := unix.Rmdir(group); err != nil {
					return fmt.Sprintf("remove %s: %v", group, err)
				}
			}
			return ""
		})
	})
	return dir
}

// command returns a command that runs as root on the engine's host, in e.dir. Its process is the
// program itself, so signals reach the program.
func (e *dockerEngine) command(path string, args ...string) *exec.Cmd {
	cmd := exec.Command("nsenter", "--target", strconv.Itoa(e.pid), "--mount", "--net", "--cgroup",
		"sh", "-c", `echo $$ >/sys/fs/cgroup/commands/cgroup.procs && cd "$0" && exec "$@"`, e.dir, path)
	cmd.Args = append(cmd.Args, args...)
	cmd.Env = slices.Clone(e.env)
	return cmd
}

// commandAs is like command, for a user. A user other than root is a member of dockerGroup.
func (e *dockerEngine) commandAs(user int, path string, args ...string) *exec.Cmd {
	if user == 0 {
		return e.command(path, args...)
	}
	id := strconv.Itoa(user)
	return e.command("setpriv", append([]string{"--reuid", id, "--regid", id, "--groups", strconv.Itoa(dockerGroup), path}, args...)...)
}

// docker runs a docker command that must succeed, and returns its trimmed output.
func (e *dockerEngine) docker(t testing.TB, args ...string) string {
	t.Helper()
	cmd := e.command("docker", args...)
	out, errs, code := command(t, 5*time.Minute, "", "env", slices.Concat([]string{"-i"}, cmd.Env, cmd.Args)...)
	if code != 0 {
		t.Fatalf("docker %s: exit code %d, want 0\n%s%s", strings.Join(args, " "), code, out, errs)
	}
	return strings.TrimSpace(out)
}

// needCompose skips the test unless "docker compose" is available.
func (e *dockerEngine) needCompose(t testing.TB) {
	t.Helper()
	if _, err := os.Stat(fmt.Sprintf("/proc/%d/root/run/bin/docker-compose", e.pid)); err != nil {
		t.Skip("SKIP: docker-compose is not installed")
	}
}

// hostPrograms is the option of "docker run" that lends this machine's programs to a container.
const hostPrograms = "--volume=/usr:/usr:ro"

// importImage creates an image from executable files, by path without a leading slash, and from
// Dockerfile instructions such as "EXPOSE 3000". The image also has /tmp, and the links into /usr
// that hostPrograms needs.
func (e *dockerEngine) importImage(t testing.TB, name string, content map[string]string, instructions ...string) {
	t.Helper()
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "tmp/", Mode: 0o1777})
	for _, dir := range []string{"bin", "lib", "lib64"} {
		w.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: dir, Linkname: "usr/" + dir, Mode: 0o777})
	}
	for _, path := range slices.Sorted(maps.Keys(content)) {
		w.WriteHeader(&tar.Header{Name: path, Mode: 0o755, Size: int64(len(content[path]))})
		w.Write([]byte(content[path]))
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	args := []string{"import", "--change", "ENV PATH=/usr/bin:/usr/sbin"}
	for _, instruction := range instructions {
		args = append(args, "--change", instruction)
	}
	e.docker(t, append(args, files(t.TempDir()).write(t, "image.tar", archive.Bytes()), name)...)
}

// transport connects from the engine's host.
func (e *dockerEngine) transport() *http.Transport {
	return &http.Transport{DialContext: e.dial, DisableKeepAlives: true, ResponseHeaderTimeout: patience}
}
