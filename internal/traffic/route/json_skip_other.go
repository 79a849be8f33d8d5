//go:build !amd64 || purego

package route

// skipBlocks leaves all of the input to skipBytes.
func (k *skipper) skipBlocks([]byte) int { return 0 }
