package e2e

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"roost/internal/testkit/waittest"
)

var debianSuite = flag.String("debian.suite", "", "the Debian `release` in which packages are tested; default: this machine's")

// newDebian installs a minimal Debian with systemd in a directory, using this machine's release and mirror.
func newDebian(t *testing.T) string {
	debootstrap := program(t, "debootstrap")
	if os.Geteuid() != 0 {
		missing(t, "debootstrap needs root")
	}
	sources := mustRun(t, "", program(t, "apt-get"), "indextargets", "--no-release-info", "--format", "$(RELEASE) $(REPO_URI)")
	source := regexp.MustCompile(`(?m)^([a-z]+) (\S+)$`).FindStringSubmatch(sources)
	if source == nil {
		missing(t, "apt has no mirror configured")
	}
	root := shortDir(t)
	mustRun(t, "", "env", online("unshare", "--mount", debootstrap, "--variant=minbase", "--include=systemd,systemd-sysv,logrotate,needrestart,procps",
		cmp.Or(*debianSuite, source[1]), root, source[2])...)
	if err := os.Chmod(root, 0o755); err != nil {
		t.Fatal(err)
	}
	return root
}

// guest is a Debian that runs systemd as PID 1, in its own namespaces and on this machine's kernel.
type guest struct {
	*host
	init string // the ID of its first process, outside
}

// bootDebian starts a guest on a copy-on-write view of a result of newDebian. All its processes end with the test. It can read the
// shared directories of this machine below /host.
func bootDebian(t *testing.T, debian string, shared ...string) *guest {
	script, err := filepath.Abs("testdata/boot-debian.sh")
	if err != nil {
		t.Fatal(err)
	}
	g := &guest{host: newSite(t, "debian").hosts["debian"]}
	cmd := exec.Command("nsenter", "--net=/run/netns/"+g.ns, "unshare", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--kill-child",
		"sh", "-e", script, debian, t.TempDir())
	cmd.Args = append(cmd.Args, shared...)
	cmd.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: newControlGroup(t)}
	machine := start(t, cmd)
	machine.stdout.await(t, 1, "booting", func(line string) bool { return line == "booting" })
	pid := strconv.Itoa(machine.cmd.Process.Pid)
	g.init = strings.TrimSpace(readText(t, "/proc", pid, "task", pid, "children"))
	g.await(t, "systemctl is-active multi-user.target", "active")
	t.Cleanup(func() {
		if t.Failed() {
			journal, _ := g.try(t, "journalctl -n 50 -o short-monotonic")
			t.Log(journal)
		}
	})
	return g
}

// newControlGroup creates a cgroup below that of the test, and returns a descriptor for it.
func newControlGroup(t *testing.T) int {
	mount := regexp.MustCompile(`(?m)^\S+ (\S+) cgroup2 `).FindStringSubmatch(readText(t, "/proc/mounts"))
	own := regexp.MustCompile(`(?m)^0::(.*)`).FindStringSubmatch(readText(t, "/proc/self/cgroup"))
	if mount == nil || own == nil {
		missing(t, "systemd needs cgroup v2")
	}
	dir, err := os.MkdirTemp(mount[1]+own[1], "roost-guest-")
	if err != nil {
		missing(t, fmt.Sprint("cannot create a cgroup: ", err))
	}
	t.Cleanup(func() {
		waittest.For(t, "the guest's cgroups are removed", func() bool { return exec.Command("find", dir, "-type", "d", "-delete").Run() == nil })
	})
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return int(f.Fd())
}

// try runs a shell script in the guest, and returns all its output.
func (g *guest) try(t *testing.T, script string) (output string, code int) {
	t.Helper()
	out, errs, code := command(t, 4*patience, "", "nsenter", "--target", g.init, "--all", "--root", "--wd",
		"env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-ec", "exec 2>&1\n"+script)
	return strings.TrimSpace(out + errs), code
}

// sh is like try, for a script that must succeed.
func (g *guest) sh(t *testing.T, script string) string {
	t.Helper()
	out, code := g.try(t, script)
	if code != 0 {
		t.Fatalf("%s: exit code %d, want 0\n%s", script, code, out)
	}
	return out
}

// want checks that a script prints text, whatever its exit code.
func (g *guest) want(t *testing.T, script, text string) {
	t.Helper()
	if out, _ := g.try(t, script); !strings.Contains(out, text) {
		t.Fatalf("%s printed\n%s\nwant %q in it", script, out, text)
	}
}

// wantOutput checks that a script prints exactly text, whatever its exit code.
func (g *guest) wantOutput(t *testing.T, script, text string) {
	t.Helper()
	if out, _ := g.try(t, script); out != text {
		t.Fatalf("%s printed\n%s\nwant %q", script, out, text)
	}
}

// await repeats a script until it prints exactly text.
func (g *guest) await(t *testing.T, script, text string) {
	t.Helper()
	waittest.Within(t, 2*patience, func() string {
		if out, _ := g.try(t, script); out != text {
			return fmt.Sprintf("%s printed %q, want %q", script, out, text)
		}
		return ""
	})
}

// write replaces the content of a file in the guest.
func (g *guest) write(t *testing.T, path, text string) {
	t.Helper()
	path = filepath.Join("/proc", g.init, "root", path)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
}
