//go:build !linux

package probe

import (
	"context"
	"net/netip"
	"sync"

	"roost/internal/core"
)

// connector exists only on Linux. Elsewhere, each probe gets a goroutine.
type connector struct{}

func startConnector(context.Context, *Prober, *sync.WaitGroup) *connector { return nil }

func plainAddress(*core.Target) netip.AddrPort { return netip.AddrPort{} }

func (*connector) add(*schedule) bool { return false }
func (*connector) flush()             {}
func (*connector) interrupt()         {}

// withholdAck needs an option of Linux.
func withholdAck(int) {}
