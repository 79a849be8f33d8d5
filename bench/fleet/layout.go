package main

import (
	"fmt"
	"net/netip"
)

const (
	// reservedFiles covers the descriptors of a process that are not device connections.
	reservedFiles = 100
	// maxPerAddress bounds the connections to one address, so that they need less than half of the
	// local ports. Beyond that the kernel's search for a free port becomes slow.
	maxPerAddress = 25000
	// minBrokers keeps the share of a joining broker below the default moves.per_minute, which
	// would pause the rebalance.
	minBrokers   = 4
	minBalancers = 3

	mqttPort   = 1883
	gossipPort = 7946
)

// layout is the number of processes of each kind.
type layout struct {
	Balancers int
	Brokers   int // initial size of the pool; one more broker joins later
	Clients   int
}

// planLayout returns the processes that a fleet needs if each may open fileLimit descriptors.
func planLayout(devices, fileLimit int) (layout, error) {
	if fileLimit < 2*reservedFiles {
		return layout{}, fmt.Errorf("descriptor limit is %d; at least %d is needed", fileLimit, 2*reservedFiles)
	}
	processes := func(filesPerDevice, percent int) int {
		each := min(maxPerAddress, (fileLimit-reservedFiles)*percent/100/filesPerDevice)
		return (devices + each - 1) / each
	}
	return layout{
		// Devices are divided evenly among balancers and clients. The margin is for connections
		// that are still closing.
		Balancers: max(minBalancers, processes(2, 85)),
		Clients:   processes(1, 85),
		// Brokers get whole device groups by hash, so they need a wider margin. The join, the drain
		// and the kill leave one broker fewer.
		Brokers: max(minBrokers, processes(1, 75)+1),
	}, nil
}

// Balancers and brokers are numbered from 1. Each has its own loopback address, so connections to
// it have a whole range of local ports.
func balancerAddress(i, port int) string { return loopbackAddress(1, i, port) }
func brokerAddress(i int) string         { return loopbackAddress(2, i, mqttPort) }

func loopbackAddress(network byte, i, port int) string {
	ip := netip.AddrFrom4([4]byte{127, network, byte(i >> 8), byte(i)})
	return netip.AddrPortFrom(ip, uint16(port)).String()
}

func brokerName(i int) string { return fmt.Sprintf("b%d", i) }
