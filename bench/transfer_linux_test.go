package main

import (
	"bytes"
	"errors"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"
)

func TestKernelMemoryCountsUnreadBytes(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "sleep", "3600")
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	input.Write(bytes.Repeat([]byte("x"), 4000))
	pid := cmd.Process.Pid
	got, err := kernelMemory([]int{pid, pid})
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.ENOSYS) {
		t.Skip("SKIP: pidfd_getfd is not available")
	}
	if got != 4000 || err != nil {
		t.Errorf("kernelMemory = %d, %v; want the 4000 bytes of the pipe, counted once", got, err)
	}
}
