//go:build !linux

package supervisor

import (
	"context"
	"errors"
	"os"

	"roost"
)

var errLinux = errors.New("services need Linux")

// Run fails here.
func Run(context.Context, Options) error { return errLinux }

// Check leaves it to Start to fail.
func Check(roost.Service) error { return nil }

// Start fails here.
func Start(context.Context, Options, ...string) (*Client, error) { return nil, errLinux }

// Gather does nothing here.
func Gather(*os.File) (undo func()) { return func() {} }
