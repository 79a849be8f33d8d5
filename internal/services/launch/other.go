//go:build !linux || (!amd64 && !arm64)

package launch

import (
	"fmt"
	"os"
)

var errLinux = fmt.Errorf("%w: services need Linux on amd64 or arm64", ErrNoHandover)

// Process is a program that was started.
type Process struct{ PID int }

// Check leaves it to Start to fail.
func (Program) Check() error { return nil }

// Start fails here.
func Start(Program) (*Process, error) { return nil, errLinux }

// Resume fails here.
func Resume(Saved, Program) (*Process, error) { return nil, errLinux }

// Adopt fails here.
func Adopt(int, *os.File, Program) (*Process, error) { return nil, errLinux }

// Wait returns at once.
func (*Process) Wait() Exit { return Exit{Status: -1} }

// Ended is never closed.
func (*Process) Ended() <-chan struct{} { return nil }

// Saved returns nothing.
func (*Process) Saved() Saved { return Saved{} }

// Continue does nothing.
func (*Process) Continue() {}
