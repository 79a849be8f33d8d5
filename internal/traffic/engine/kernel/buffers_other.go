//go:build !linux

package kernel

import "time"

// Other systems tune their receive buffers themselves, and do not count them against a process.

func (socketOptions) LockReceiveBuffer(int32, bool) (time.Duration, bool) { return 0, false }
func (socketOptions) UnlockReceiveBuffer(int32)                           {}
func (socketOptions) GrowReceiveBuffer(int32, int)                        {}
func (socketOptions) RaiseReceiveBuffer(int32, int)                       {}
func (socketOptions) ShrinkReceiveBuffer(int32, int) bool                 { return true }
func (socketOptions) SocketMemory(int32) int                              { return 0 }
func (socketOptions) Delivered(int32) (int64, time.Duration)              { return 0, 0 }

func startSmall(int32) {}
