//go:build !linux

package main

import (
	"context"
	"errors"
)

var errLinux = errors.New("this benchmark needs Linux for network namespaces, nftables and /proc")

func compareSizes(context.Context, options) error { return errLinux }

func runRole(context.Context, string, string) error { return errLinux }
