package group

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/testkit/budgettest"
	"roost/internal/testkit/waittest"

	"golang.org/x/sys/unix"
)

// program is a shell with one busy child and two orphans, one of which has its own session.
const program = `sh -c "while :; do :; done" & (sleep 1000 &); (setsid sleep 1000 &); echo ready; wait`

const processes = 4

// groupName returns a name that no other test uses, even in another run on this machine.
func groupName(t *testing.T) string {
	return fmt.Sprintf("roost-test-%d-%s", os.Getpid(), strings.ReplaceAll(t.Name(), "/", "-"))
}

// each runs f with every kind of group that this process is allowed to create.
func each(t *testing.T, f func(t *testing.T, kind Kind)) {
	if _, err := exec.LookPath("setsid"); err != nil {
		t.Skip(err)
	}
	for _, kind := range []Kind{Unified, Freezer, Signals} {
		t.Run(kind.String(), func(t *testing.T) {
			g, err := open(groupName(t), kind)
			if err != nil {
				t.Skip(err)
			}
			if err := g.Remove(); err != nil {
				t.Fatal(err)
			}
			f(t, kind)
		})
	}
}

func start(t *testing.T, kind Kind, script string) (*Group, *exec.Cmd, *bufio.Reader) {
	t.Helper()
	g, err := open(groupName(t), kind)
	if err != nil {
		t.Fatal(err)
	}
	g.freezeTime = waittest.HangTimeout // a process stops only when it is scheduled
	c := exec.Command("sh", "-c", script)
	c.Env = append(os.Environ(), g.Environment())
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if g.Dir() != nil {
		c.SysProcAttr.UseCgroupFD, c.SysProcAttr.CgroupFD = true, int(g.Dir().Fd())
	}
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	if err := g.Add(c.Process.Pid); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		g.Kill()
		c.Wait()
		if !g.Wait(waittest.HangTimeout) {
			t.Error("cleanup: the group still has processes after Kill")
		}
		if err := g.Remove(); err != nil {
			t.Errorf("cleanup: Remove: %v", err)
		}
	})
	r := bufio.NewReader(out)
	if line, err := r.ReadString('\n'); line != "ready\n" {
		t.Fatalf("first line of the script's output = %q, %v; want \"ready\\n\"", line, err)
	}
	return g, c, r
}

func count(t *testing.T, g *Group) int {
	t.Helper()
	pids, err := g.Processes()
	if err != nil {
		t.Fatal(err)
	}
	return len(pids)
}

func TestFrozenGroupUsesNoCPU(t *testing.T) {
	each(t, func(t *testing.T, kind Kind) {
		g, _, _ := start(t, kind, program)
		waittest.For(t, "the group has all of the program's processes", func() bool { return count(t, g) == processes })
		for range 4 {
			before := g.CPU()
			waittest.For(t, "the running group uses CPU time", func() bool { return g.CPU() > before })
			if err := g.Freeze(); err != nil {
				t.Fatal(err)
			}
			begin := time.Now()
			frozen := g.CPU()
			for time.Since(begin) < 10*time.Millisecond {
				if now := g.CPU(); now-frozen > time.Millisecond { // the last time slice may be accounted late
					t.Fatalf("the frozen group used %v of CPU time, want at most 1ms", now-frozen)
				}
			}
			if n := count(t, g); n != processes {
				t.Fatalf("%d processes while frozen, want %d", n, processes)
			}
			if err := g.Thaw(); err != nil {
				t.Fatal(err)
			}
		}
		if m := g.Memory(); m < 200<<10 || m > 100<<20 {
			t.Errorf("Memory() = %d bytes, want 200 KiB to 100 MiB", m)
		}
	})
}

// A process can fork just before SIGSTOP takes effect, and its child does not receive that signal.
func TestProcessForkedDuringFreezeIsFrozen(t *testing.T) {
	each(t, func(t *testing.T, kind Kind) {
		g, _, _ := start(t, kind, `echo ready; while :; do sh -c "while :; do :; done" & kill -9 $!; done`)
		for range 100 {
			if err := g.Freeze(); err != nil {
				t.Fatal(err)
			}
			pids, err := g.Processes()
			if err != nil {
				t.Fatal(err)
			}
			for _, pid := range pids {
				if kind == Signals && !stopped(pid) {
					t.Fatalf("process %d is still running after Freeze", pid)
				}
			}
			if err := g.Thaw(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// After one timeout, a service is not frozen again until it restarts.
func TestFreezeTimesOutForAStuckProgramButNotForSlowChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checks := 0
		err := pollUntil(freezeTime, func() bool {
			time.Sleep(freezeTime)
			checks++
			return checks == 3
		})
		if err != nil {
			t.Errorf("pollUntil with three slow checks = %v, want nil", err)
		}
		began := time.Now()
		err = pollUntil(freezeTime, func() bool { return false })
		if took := time.Since(began); err != errFreezeTimeout || took.Round(freezeTime/10) != freezeTime {
			t.Errorf("pollUntil for a stuck program = %v after %v, want a timeout after %v", err, took, freezeTime)
		}
	})
}

func TestKillIncludesFrozenProcesses(t *testing.T) {
	each(t, func(t *testing.T, kind Kind) {
		for _, frozen := range []bool{false, true} {
			g, c, _ := start(t, kind, program)
			if g.Wait(0) {
				t.Fatal("Wait(0) = true while the program runs, want false")
			}
			if frozen {
				if err := g.Freeze(); err != nil {
					t.Fatal(err)
				}
			}
			if err := g.Kill(); err != nil {
				t.Fatal(err)
			}
			c.Wait()
			if !g.Wait(waittest.HangTimeout) {
				t.Fatalf("the group still has processes after Kill (frozen: %v)", frozen)
			}
			if n := count(t, g); n != 0 {
				t.Fatalf("%d processes after Kill (frozen: %v), want 0", n, frozen)
			}
		}
	})
}

// With commands such as "npm start", the server is not the first process.
func TestRestOfGroupIsFoundAfterLeaderExits(t *testing.T) {
	each(t, func(t *testing.T, kind Kind) {
		g, c, _ := start(t, kind, `(sleep 1000 & setsid sh -c "sleep 1000 & sleep 1000" & ); echo ready`)
		c.Wait()
		waittest.For(t, "the group has 4 processes after its leader has exited", func() bool { return count(t, g) == 4 })
		if err := g.Signal(unix.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if !g.Wait(waittest.HangTimeout) {
			t.Error("the group still has processes after SIGTERM")
		}
	})
}

// PIDs are reused, possibly by a process of another service.
func TestProcessThatReusesLeaderPIDIsIgnored(t *testing.T) {
	stranger := exec.Command("sleep", "1000")
	stranger.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := stranger.Start(); err != nil {
		t.Fatal(err)
	}
	defer stranger.Wait()
	defer stranger.Process.Kill()
	pid := stranger.Process.Pid
	g, err := Resume(Saved{Name: "roost-test-gone", Kind: Signals, Leader: pid, Known: map[int]uint64{pid: 1}})
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if n := count(t, g); n != 0 {
			t.Fatalf("the group has %d processes, want 0: an unrelated process has reused the leader's PID", n)
		}
	}
}

func TestFrozenGroupReceivesSignalAfterThaw(t *testing.T) {
	each(t, func(t *testing.T, kind Kind) {
		g, c, out := start(t, kind, `trap "echo bye; exit 3" TERM; echo ready; while :; do :; done`)
		if err := g.Freeze(); err != nil {
			t.Fatal(err)
		}
		if err := g.Signal(unix.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if err := g.Thaw(); err != nil {
			t.Fatal(err)
		}
		if line, err := out.ReadString('\n'); line != "bye\n" {
			t.Errorf("output of the SIGTERM trap = %q, %v; want \"bye\\n\"", line, err)
		}
		if c.Wait(); c.ProcessState.ExitCode() != 3 {
			t.Errorf("the shell ended with %v, want exit status 3", c.ProcessState)
		}
	})
}

// Python runs signal handlers only in its main thread, which keeps sleeping if the kernel delivers the signal to another thread.
func TestMainThreadOfAFrozenProcessGetsTheSignal(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip(err)
	}
	const script = `exec python3 -u -c '
import os, signal, threading
signal.signal(signal.SIGTERM, lambda *_: os.write(1, b"signal\n"))
for _ in range(4): threading.Thread(target=threading.Event().wait, daemon=True).start()
print("ready")
threading.Event().wait(30)'`
	each(t, func(t *testing.T, kind Kind) {
		g, _, out := start(t, kind, script)
		began := time.Now()
		waittest.For(t, "the main thread sleeps", func() bool {
			p, _ := readProcess(g.leader)
			return p.state == 'S'
		})
		if err := errors.Join(g.Freeze(), g.Signal(unix.SIGTERM), g.Thaw()); err != nil {
			t.Fatal(err)
		}
		if line, err := out.ReadString('\n'); line != "signal\n" || time.Since(began) > 25*time.Second {
			t.Fatalf("the handler did not run before the program woke by itself: %q, %v", line, err)
		}
	})
}

func TestOrphansAreFoundFromTheSavedGroup(t *testing.T) {
	each(t, func(t *testing.T, kind Kind) {
		g, c, _ := start(t, kind, `(sleep 100 &); sleep 100 & echo ready; wait`)
		saved := g.Saved()
		saved.Orphaned = true
		orphans := func() []int {
			resumed, err := Resume(saved)
			if err != nil {
				t.Fatal(err)
			}
			pids, _ := resumed.Processes()
			return pids
		}
		if pids := orphans(); len(pids) != 3 || !slices.Contains(pids, c.Process.Pid) {
			t.Errorf("Processes() = %v, want 3 processes including the leader %d", pids, c.Process.Pid)
		}
		saved.Known[saved.Leader]++ // a different start time simulates PID reuse
		saved.Name = "another"      // these processes are our children, so their environment would count
		if kind == Signals && len(orphans()) > 0 {
			t.Error("Processes() returned processes although the leader's PID was reused, want none")
		}
	})
}

func TestResumeRecreatesSavedGroup(t *testing.T) {
	each(t, func(t *testing.T, kind Kind) {
		g, c, _ := start(t, kind, program)
		waittest.For(t, "the group has all of the program's processes", func() bool { return count(t, g) == processes })
		if err := g.Freeze(); err != nil {
			t.Fatal(err)
		}
		other, err := Resume(g.Saved())
		if err != nil {
			t.Fatal(err)
		}
		if n := count(t, other); n != processes {
			t.Errorf("the resumed group has %d processes, want %d", n, processes)
		}
		if err := other.Thaw(); err != nil {
			t.Fatal(err)
		}
		before := other.CPU()
		waittest.For(t, "the resumed group uses CPU time after Thaw", func() bool { return other.CPU() > before })
		if err := other.Kill(); err != nil {
			t.Fatal(err)
		}
		c.Wait()
		if !other.Wait(waittest.HangTimeout) {
			t.Error("the resumed group still has processes after Kill")
		}
		other.Remove()
	})
}

func TestGroupNameMustNotBeAPath(t *testing.T) {
	for _, name := range []string{"", ".", "..", "a/b", "../a"} {
		if g, err := New(name); err == nil {
			t.Errorf("New(%q) returned a group of kind %v, want an error", name, g.Kind())
		}
	}
}

// Without permission to create cgroups, groups fall back to signals.
func TestWithoutPrivileges(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root to drop privileges")
	}
	c := exec.Command("/proc/self/exe", "-test.run=Frozen|Kill|Rest", "-test.v")
	c.Dir = "/"
	c.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	out, err := c.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: TestFrozenGroupUsesNoCPU/signals") {
		t.Errorf("tests as user 65534: error %v, want success including TestFrozenGroupUsesNoCPU/signals; output:\n%s", err, out)
	}
}

func TestBesideCreatesSiblingCgroup(t *testing.T) {
	if os.Getenv("ROOST_TEST_BESIDE") == "" {
		g, err := open(groupName(t), Unified)
		if err != nil {
			t.Skip(err)
		}
		defer g.Remove()
		c := exec.Command("/proc/self/exe", "-test.run=^TestBesideCreatesSiblingCgroup$")
		c.Env = append(os.Environ(), "ROOST_TEST_BESIDE=1")
		c.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(g.Dir().Fd())}
		if out, err := c.CombinedOutput(); err != nil {
			t.Errorf("the child test in its own cgroup failed: %v\n%s", err, out)
		}
		return
	}
	own, err := ownDir("/", Unified)
	if err != nil {
		t.Fatal(err)
	}
	dir := Beside(groupName(t))
	if dir == nil {
		t.Fatalf("Beside() = nil, want a sibling of the cgroup %s", own)
	}
	if filepath.Dir(dir.Name()) != filepath.Dir(own) {
		t.Fatalf("Beside() = %s, want a sibling of the cgroup %s", dir.Name(), own)
	}
	defer os.Remove(dir.Name())
	c := exec.Command("grep", groupName(t), "/proc/self/cgroup")
	c.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(dir.Fd())}
	if err := c.Run(); err != nil {
		t.Errorf("the child did not find the new cgroup in /proc/self/cgroup: %v", err)
	}
}

func TestOwnDirFindsCgroupInAnyMountLayout(t *testing.T) {
	const hybrid = "31 22 0:28 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755\n37 31 0:34 / /sys/fs/cgroup/freezer rw,relatime - cgroup cgroup rw,freezer\n" +
		"41 31 0:38 / /sys/fs/cgroup/unified rw,relatime shared:9 - cgroup2 cgroup2 rw\n"
	for name, x := range map[string]struct{ cgroup, mounts, unified, freezer string }{
		"both versions":       {"6:freezer:/a\n0::/b/c\n", hybrid, "/sys/fs/cgroup/unified/b/c", "/sys/fs/cgroup/freezer/a"},
		"version 2":           {"0::/user.slice/x\n", "30 23 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate\n", "/sys/fs/cgroup/user.slice/x", ""},
		"a container":         {"6:cpu,freezer:/docker/1f\n", "37 31 0:34 /docker/1f /cg/fr ro - cgroup cgroup rw,cpu,freezer\n", "", "/cg/fr"},
		"a part of its group": {"6:freezer:/docker/1f/in\n", "37 31 0:34 /docker/1f /a\\040b ro - cgroup cgroup rw,freezer\n", "", "/a b/in"},
		"outside its root":    {"0::/../x\n", "30 23 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n", "", ""},
		"none":                {"", hybrid, "", ""},
	} {
		root := t.TempDir()
		if err := os.MkdirAll(filepath.Join(root, "proc/self"), 0o755); err != nil {
			t.Fatal(err)
		}
		os.WriteFile(filepath.Join(root, "proc/self/cgroup"), []byte(x.cgroup), 0o644)
		os.WriteFile(filepath.Join(root, "proc/self/mountinfo"), []byte(x.mounts), 0o644)
		for kind, want := range map[Kind]string{Unified: x.unified, Freezer: x.freezer} {
			got, err := ownDir(root, kind)
			if strings.TrimPrefix(got, root) != want || (err == nil) != (want != "") {
				t.Errorf("%s: ownDir(%v) = %q, %v; want %q below the root, or an error if that is empty", name, kind, got, err, want)
			}
		}
	}
}

// Without free descriptors the group cannot list its processes. It must not conclude that they have exited.
func TestProcessesAreNotForgottenWhileTooManyFilesAreOpen(t *testing.T) {
	if budgettest.Delegate(t) { // the limit of open files applies to the whole process
		return
	}
	each(t, func(t *testing.T, kind Kind) {
		g, _, _ := start(t, kind, program)
		var before unix.Rlimit
		if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &before); err != nil {
			t.Fatal(err)
		}
		none := before
		none.Cur = 0
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &none); err != nil {
			t.Fatal(err)
		}
		ended := make(chan bool, 1)
		go func() { ended <- g.Wait(-1) }()
		pids, err := g.Processes()
		select {
		case <-ended:
			t.Error("Wait returned while the program was still running")
		case <-time.After(100 * time.Millisecond):
			defer func() { <-ended }()
		}
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &before); err != nil {
			t.Fatal(err)
		}
		if err == nil {
			t.Errorf("Processes() without free descriptors = %v, want an error", pids)
		}
		g.Kill()
	})
}
