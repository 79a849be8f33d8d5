package e2e

import (
	"fmt"
	"net"
	"os"
	"syscall"
	"testing"

	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/waittest"
)

func upgradeSupervisor(t *testing.T, socket, bin string) {
	t.Helper()
	c, err := protocol.Dial(socket)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Upgrade(t.Context(), bin); err != nil {
		t.Fatal(err)
	}
}

// terminateAtEnd ends a process that is not our child by SIGTERM, so that it also ends its supervisor.
func terminateAtEnd(t *testing.T, pid int) {
	t.Helper()
	p, err := os.FindProcess(pid) // holds a pidfd, so the number cannot refer to another process later
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		defer p.Release()
		if p.Signal(syscall.SIGTERM) != nil {
			return
		}
		waittest.Until(t, func() string {
			if _, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)); err == nil {
				return fmt.Sprintf("process %d still runs", pid)
			}
			return ""
		})
	})
}

func killSupervisor(t *testing.T, socket string) {
	t.Helper()
	c, err := net.Dial("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	raw, err := c.(*net.UnixConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	raw.Control(func(fd uintptr) {
		supervisor, err := syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
		if err != nil || syscall.Kill(int(supervisor.Pid), syscall.SIGKILL) != nil {
			t.Errorf("cannot kill the supervisor; error of SO_PEERCRED: %v", err)
		}
	})
}
