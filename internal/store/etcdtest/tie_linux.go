package etcdtest

import (
	"os/exec"
	"syscall"
)

// killWithParent makes a server die with the test binary, even if the binary is killed.
func killWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
