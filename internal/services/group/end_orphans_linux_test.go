package group

import (
	"bufio"
	"fmt"
	"os/exec"
	"testing"
	"time"
)

// Both processes ignore SIGTERM. The second exits by itself once the first is gone.
func TestEachOrphanHasItsOwnTimeUntilSIGKILL(t *testing.T) {
	orphan := func(script string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", "trap '' TERM; echo ready; "+script)
		out, _ := cmd.StdoutPipe()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		bufio.NewReader(out).ReadString('\n')
		return cmd
	}
	first := orphan("exec sleep 600")
	second := orphan(fmt.Sprintf("while grep -q '^State:.[RSD]' /proc/%d/status; do :; done", first.Process.Pid))
	EndOrphans(map[int]time.Duration{first.Process.Pid: 0, second.Process.Pid: time.Minute}, nil, time.Minute)
	if killed, exited := first.Wait(), second.Wait(); killed == nil || exited != nil {
		t.Errorf("the processes ended with %v and %v, want SIGKILL and no error", killed, exited)
	}
}
