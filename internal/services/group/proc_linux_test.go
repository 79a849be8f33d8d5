package group

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/testkit/waittest"

	"golang.org/x/sys/unix"
)

func TestScanFindsTheChildOfAProcessThatExitsAfterTheListing(t *testing.T) {
	for name, reaped := range map[string]bool{"zombie": false, "reaped": true} {
		t.Run(name, func(t *testing.T) {
			parent := exec.CommandContext(t.Context(), "sh", "-c", "read line; sleep 1000 & echo $!")
			in, _ := parent.StdinPipe()
			out, _ := parent.StdoutPipe()
			if err := parent.Start(); err != nil {
				t.Fatal(err)
			}
			defer parent.Wait()
			child := 0
			daemonize := sync.OnceFunc(func() {
				in.Close()
				if _, err := fmt.Fscan(out, &child); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { unix.Kill(child, unix.SIGKILL) })
				waittest.For(t, "the parent has exited", func() bool {
					p, _ := readProcess(parent.Process.Pid)
					return p.isZombie()
				})
				if reaped {
					parent.Wait()
				}
			})
			all, err := readListed(func() ([]int, error) {
				defer daemonize()
				pids, err := listPIDs()
				// Unrelated processes that exit must not cause the second listing.
				return slices.DeleteFunc(pids, func(pid int) bool { return pid != parent.Process.Pid && pid != child }), err
			})
			if err != nil || !slices.ContainsFunc(all, func(p process) bool { return p.pid == child }) {
				t.Errorf("readListed() = %+v, %v; want the child %d among them", all, err, child)
			}
		})
	}
}

func TestScanEndsWhileProcessesKeepExiting(t *testing.T) {
	const aboveAllPIDs = 1 << 22
	listings := 0
	all, err := readListed(func() ([]int, error) {
		listings++
		return []int{aboveAllPIDs + listings}, nil
	})
	if len(all) != 0 || err != nil || listings != maxListings {
		t.Errorf("readListed() = %v, %v after %d listings; want no processes after %d", all, err, listings, maxListings)
	}
}

// A daemon's first process leaves its session and then executes the server.
func TestEnvironmentIsCompleteWhileAProcessExecutesOtherPrograms(t *testing.T) {
	const script = `if [ $1 -gt 0 ]; then exec sh -c "$0" "$0" $(($1 - 1)); fi; echo done; read line`
	c := exec.CommandContext(t.Context(), "sh", "-c", script, script, "200")
	long := "LONG=" + strings.Repeat("x", 10_000) // takes several reads
	c.Env = []string{"PATH=" + os.Getenv("PATH"), long}
	in, _ := c.StdinPipe()
	out, _ := c.StdoutPipe()
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		out.Read(make([]byte, 1))
	}()
	defer func() {
		<-done
		in.Close()
		c.Wait()
	}()
	for {
		if text := readEnvironment(c.Process.Pid, waittest.HangTimeout); !strings.Contains(text, long+"\x00") {
			t.Fatalf("readEnvironment returned %d bytes, without the whole variable LONG", len(text))
		}
		select {
		case <-done:
			return
		default:
		}
	}
}

func TestEmptyEnvironmentIsNotWaitedFor(t *testing.T) {
	c := exec.Command("sleep", "1000")
	c.Env = []string{}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	defer c.Wait()
	defer c.Process.Kill()
	began := time.Now()
	text := readEnvironment(c.Process.Pid, waittest.HangTimeout)
	if took := time.Since(began); text != "" || took >= waittest.HangTimeout {
		t.Errorf("readEnvironment = %q after %v, want \"\" before the limit", text, took)
	}
}
