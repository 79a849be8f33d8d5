//go:build !linux

package supervisor

import (
	"context"
	"errors"
	"os"

	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
)

var errLinux = errors.New("services need Linux")

// Run always fails on this platform.
func Run(context.Context, Options) error { return errLinux }

// Check returns nil on this platform, where Start always fails.
func Check(core.Service) error { return nil }

// Start always fails on this platform.
func Start(context.Context, Options, ...string) (*protocol.Client, error) { return nil, errLinux }

// Gather does nothing on this platform.
func Gather(*os.File) (undo func()) { return func() {} }
