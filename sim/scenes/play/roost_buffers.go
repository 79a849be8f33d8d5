package play

import "time"

// These methods of kernel.Buffers differ between releases, so they cannot be in roost_network.go, which is also
// compiled in the base.

func (n *network) LimitUnsent(int32, int)                              {}
func (n *network) LockReceiveBuffer(int32, bool) (time.Duration, bool) { return 0, false }
