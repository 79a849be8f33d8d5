//go:build !linux

package sockets

import (
	"errors"
	"syscall"
)

// Queued always fails on this platform.
func Queued(syscall.Conn) (int, error) { return 0, errors.New("services need Linux") }
