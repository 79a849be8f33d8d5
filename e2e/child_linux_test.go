package e2e

import (
	"os/exec"
	"syscall"
)

// tie makes a program die with the test binary. It also gives the program its own process group, so that its children can be
// killed with it.
func tie(cmd *exec.Cmd) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	cmd.SysProcAttr.Setpgid = true
}
