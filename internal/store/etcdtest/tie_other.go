//go:build !linux

package etcdtest

import "os/exec"

func killWithParent(*exec.Cmd) {}
