package group

import (
	"os/exec"
	"testing"

	"roost/internal/testkit/waittest"

	"golang.org/x/sys/unix"
)

// For a process in our own PID namespace, the group is that process and its descendants, excluding orphans.
func TestOfControlsExistingProcessTree(t *testing.T) {
	c := exec.Command("sh", "-c", "sleep 1000 & sleep 1000 & wait")
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	g, err := Of(c.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	waittest.For(t, "the group has 3 processes", func() bool { return count(t, g) == 3 })
	if g.Kind() != Signals {
		t.Errorf("Kind() = %v, want %v: freezing the cgroup would also freeze this test", g.Kind(), Signals)
	}
	g.freezeTime = waittest.HangTimeout
	if err := g.Freeze(); err != nil {
		t.Fatal(err)
	}
	if g, err = Resume(g.Saved()); err != nil {
		t.Fatal(err)
	}
	if err := g.Thaw(); err != nil {
		t.Fatal(err)
	}
	if inMask(c.Process.Pid, unix.SIGTERM, "SigCgt", "SigIgn") {
		t.Error("inMask reports that a shell without a trap catches or ignores SIGTERM")
	}
	if err := g.Kill(); err != nil {
		t.Fatal(err)
	}
	c.Wait()
	if !g.Wait(waittest.HangTimeout) {
		t.Error("the group still has processes after Kill")
	}
	if _, err := Of(c.Process.Pid); err == nil {
		t.Error("Of succeeded for a process that has exited, want an error")
	}
}
