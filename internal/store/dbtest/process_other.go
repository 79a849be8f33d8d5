//go:build !linux

package dbtest

import "os/exec"

func killWithParent(*exec.Cmd) {}

func childPIDs(int) []int { return nil }

func halted(int) bool { return true }
