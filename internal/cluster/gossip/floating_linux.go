package gossip

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// interfaceAddresses returns the addresses of this machine, or nil if netlink is not available.
func interfaceAddresses() (all []interfaceAddress) {
	dump, err := syscall.NetlinkRIB(syscall.RTM_GETADDR, syscall.AF_UNSPEC)
	if err != nil {
		return nil
	}
	messages, _ := syscall.ParseNetlinkMessage(dump) // none after an error
	for i := range messages {
		if a, ok := addressOf(&messages[i]); ok {
			all = append(all, a)
		}
	}
	return all
}

func addressOf(m *syscall.NetlinkMessage) (a interfaceAddress, ok bool) {
	var head unix.IfAddrmsg
	if _, err := binary.Decode(m.Data, binary.NativeEndian, &head); err != nil || m.Header.Type != syscall.RTM_NEWADDR {
		return a, false
	}
	a.link = head.Index
	a.usable = head.Flags&(unix.IFA_F_TEMPORARY|unix.IFA_F_DEPRECATED|unix.IFA_F_TENTATIVE) == 0
	attributes, _ := syscall.ParseNetlinkRouteAttr(m) // none after an error
	for _, attribute := range attributes {
		switch kind := attribute.Attr.Type; {
		case kind == unix.IFA_LOCAL, kind == unix.IFA_ADDRESS && !a.prefix.IsValid(): // beside IFA_LOCAL, it is a peer's
			ip, _ := netip.AddrFromSlice(attribute.Value)
			a.prefix = netip.PrefixFrom(ip, int(head.Prefixlen))
		case kind == unix.IFA_CACHEINFO:
			var times unix.IfaCacheinfo
			if _, err := binary.Decode(attribute.Value, binary.NativeEndian, &times); err == nil {
				a.addedAt = times.Cstamp
			}
		}
	}
	return a, a.prefix.IsValid()
}

// isSourceOfRoute reports whether an operator has made ip the source of a route. subnetBits is the prefix length of the
// oldest address in its subnet.
func isSourceOfRoute(ip netip.Addr, subnetBits int) bool {
	dump, _ := syscall.NetlinkRIB(syscall.RTM_GETROUTE, syscall.AF_UNSPEC) // empty after an error
	messages, _ := syscall.ParseNetlinkMessage(dump)
	return slices.ContainsFunc(messages, func(m syscall.NetlinkMessage) bool {
		var head unix.RtMsg
		if _, err := binary.Decode(m.Data, binary.NativeEndian, &head); err != nil {
			return false
		}
		// The kernel adds routes for any new address, but never changes the source of the subnet's existing route.
		isAutomatic := head.Protocol == unix.RTPROT_KERNEL && int(head.Dst_len) != subnetBits
		if isAutomatic || head.Protocol == unix.RTPROT_KEEPALIVED {
			return false
		}
		attributes, _ := syscall.ParseNetlinkRouteAttr(&m) // none after an error
		return slices.ContainsFunc(attributes, func(a syscall.NetlinkRouteAttr) bool {
			return a.Attr.Type == unix.RTA_PREFSRC && slices.Equal(a.Value, ip.AsSlice())
		})
	})
}
