package etcdtest

import (
	"os/exec"
	"syscall"
)

// tie makes a server die with the test binary, even if the binary is killed.
func tie(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
