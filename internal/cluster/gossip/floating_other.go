//go:build !linux

package gossip

import "net/netip"

// interfaceAddresses returns nil, because only Linux reports the age of an address.
func interfaceAddresses() []interfaceAddress { return nil }

func isSourceOfRoute(netip.Addr, int) bool { return false }
