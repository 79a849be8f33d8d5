package gossip

import (
	"encoding/binary"
	"net/netip"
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
