package core

import (
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// The engine dials on its event loops, and checks and relays dial on goroutines. Both follow the rules of
// package hostnames, with these times.
const (
	// headStart is how long one address of a name is dialed before the next one is dialed too (RFC 8305).
	headStart = 300 * time.Millisecond
	// SlowConnect is the length of a connect after which the name is resolved again. The kernel repeats an
	// unanswered SYN after a second, and another machine may have taken the address by then.
	SlowConnect = 500 * time.Millisecond
)

// HeadStart returns how long an address is dialed before the next one. left is the rest of the dial's timeout,
// or 0 if it has none.
func HeadStart(left time.Duration) time.Duration {
	if left == 0 {
		return headStart
	}
	return min(headStart, left/2)
}

// SplitHostName splits a node's address of the form name:port. It returns "" for an IP address, a Unix socket
// or an invalid address. It does not allocate for a usual name.
func SplitHostName(addr string) (host string, port uint16) {
	host, portText, _ := strings.Cut(addr, ":")
	if host == "" || host == "unix" || host[0] == '[' {
		return "", 0
	}
	if last := host[len(host)-1]; '0' <= last && last <= '9' && strings.Count(host, ".") == 3 {
		if _, err := netip.ParseAddr(host); err == nil {
			return "", 0
		}
	}
	number, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return "", 0
	}
	return host, uint16(number)
}

// IsNamedByHost reports whether the node's address has a host name, and the node has no other name.
func (n *Node) IsNamedByHost() bool {
	host, _ := SplitHostName(n.Addr)
	return host != "" && host != "localhost" && (string(n.ID) == n.Addr || string(n.ID) == host)
}
