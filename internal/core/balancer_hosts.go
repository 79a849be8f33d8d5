package core

import "net/netip"

// BalancerHosts is a set of addresses of the balancers' machines. It is not modified once it has been shared.
type BalancerHosts map[netip.Addr]bool

// Has reports whether ip leads to one of the machines. Loopback does, unless h is nil.
func (h BalancerHosts) Has(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	return h != nil && (ip.IsLoopback() || ip.IsUnspecified() || h[ip])
}

// OffLimits returns the node's Node.OffLimits.
func (l *Live) OffLimits() BalancerHosts {
	if hosts := l.offLimits.Load(); hosts != nil {
		return *hosts
	}
	return nil
}

// SetOffLimits sets the result of OffLimits.
func (l *Live) SetOffLimits(hosts BalancerHosts) {
	if hosts == nil {
		l.offLimits.Store(nil)
		return
	}
	l.offLimits.Store(new(hosts))
}
