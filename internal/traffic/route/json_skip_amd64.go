//go:build !purego

package route

import "golang.org/x/sys/cpu"

// skipBlocks is like skipBytes, but reads whole blocks of 64 bytes, and stops before the block in
// which skipBytes would stop. Its speed does not depend on the number of quotes, of which source
// code in a prompt has one every few dozen bytes.
func (k *skipper) skipBlocks(in []byte) int {
	if len(in) < 64 || !cpu.X86.HasAVX2 || !cpu.X86.HasPCLMULQDQ {
		return 0
	}
	return skipBlocksAVX2(k, in)
}

//go:noescape
func skipBlocksAVX2(k *skipper, in []byte) int
