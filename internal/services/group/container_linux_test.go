package group

import (
	"os/exec"
	"testing"
	"time"

	"roost/internal/machine/waittest"

	"golang.org/x/sys/unix"
)

// A process of our own namespace is taken with its descendants, and without what has left it.
func TestProcessesThatOthersStarted(t *testing.T) {
	c := exec.Command("sh", "-c", "sleep 1000 & sleep 1000 & wait")
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	g, err := Of(c.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	waittest.For(t, "all processes are there", func() bool { return count(t, g) == 3 })
	if g.Kind() != Signals {
		t.Errorf("%v would freeze this test, too", g.Kind())
	}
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
		t.Error("a shell without a trap minds SIGTERM")
	}
	if err := g.Kill(); err != nil {
		t.Fatal(err)
	}
	c.Wait()
	if !g.Wait(5 * time.Second) {
		t.Error("not all processes ended")
	}
	if _, err := Of(c.Process.Pid); err == nil {
		t.Error("there is no such process")
	}
}
