//go:build !linux

package gossip

// interfaceAddresses returns nil, because only Linux reports the age of an address.
func interfaceAddresses() []interfaceAddress { return nil }
