package config

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"net/netip"
	"strings"

	"roost/internal/core"
)

// maxNetworks limits a list of networks. Cloud providers publish a few thousand ranges.
const maxNetworks = 8192

// networks declares a setting that lists networks.
func (d *decoder) networks(name string, into *core.Networks, doc string) setting {
	return setting{name: name, kind: "networks such as 10.0.0.0/8, or addresses", doc: doc, read: func(v value) {
		var list []netip.Prefix
		var previous netip.Addr // the previous item, if it is a single address
		d.oneOrMore(d.splitList(v, maxNetworks), maxNetworks, func(v value) {
			text, ok := d.text(v)
			if !ok || !d.checkLookalikes(v, text) {
				return
			}
			if a, err := netip.ParseAddr(text); err == nil {
				a = a.Unmap()
				d.advise(v, CodeValue, singleAddressAdvice(a, previous))
				previous = a
				list = append(list, netip.PrefixFrom(a, a.BitLen()))
				return
			}
			previous = netip.Addr{}
			p, err := netip.ParsePrefix(text)
			if err != nil {
				d.fail(v, CodeValue, networkHint(text), "%s is not a network", quoted(text))
				return
			}
			d.advise(v, CodeValue, prefixAdvice(p))
			list = append(list, p)
		})
		*into = core.NetworksOf(list...)
	}}
}

// someNetworks is like networks, for a setting in which an empty list would stand for all clients. It rejects
// that list with the given fix.
func (d *decoder) someNetworks(name string, into *core.Networks, fix, doc string) setting {
	s := d.networks(name, into, doc)
	read := s.reader()
	s.read = func(v value) {
		before := d.found.count(Error)
		read(v)
		if len(*into) == 0 && d.found.count(Error) == before {
			d.fail(v, CodeMissing, fix, "no network is given")
		}
	}
	return s
}

func prefixAdvice(p netip.Prefix) advice {
	const mappedBits = 96
	a := p.Addr()
	switch {
	case a.Is4In6() && p.Bits() >= mappedBits:
		return mistake(fmt.Sprintf("%s matches no client, because IPv4 clients are compared as IPv4", p),
			"write "+netip.PrefixFrom(a.Unmap(), p.Bits()-mappedBits).Masked().String())

	case p != p.Masked():
		return doubt(fmt.Sprintf("%s means the whole network %s, because only its first %d bits count", p, p.Masked(), p.Bits()),
			fmt.Sprintf("write %s for one address, or %s for the network", a, p.Masked()))

	}
	return advice{}
}

// singleAddressAdvice reports an address that was probably meant as a network, or as the mask of the
// previous address.
func singleAddressAdvice(a, previous netip.Addr) advice {
	length, isMask := maskLength(a)
	switch {
	case a.IsUnspecified():
		return mistake(fmt.Sprintf("%s is a single address, which no client has", a), fmt.Sprintf("write %s/0 for all addresses", a))
	case isMask && previous.Is4():
		return mistake(fmt.Sprintf("the netmask %s is read as another address, so %s is not a network", a, previous),
			"write "+netip.PrefixFrom(previous, length).Masked().String())

	case isMask:
		return mistake(fmt.Sprintf("the netmask %s is read as an address", a), fmt.Sprintf("write the network as ADDRESS/%d", length))
	case a.Zone() != "":
		return doubt("the zone is ignored, so the address matches on every interface", "write "+a.WithZone("").String())
	case a.Is4() && a.IsPrivate() && a.As4()[3] == 0:
		return doubt(fmt.Sprintf("%s is a single address, not a network", a), fmt.Sprintf("add the length, as in %s/24, or /32 for one address", a))
	}
	return advice{}
}

// maskLength returns the prefix length of a netmask such as 255.255.255.0, or of a wildcard mask such
// as 0.0.0.255. It accepts only masks of at least 8 bits, which no client can have as its address.
func maskLength(a netip.Addr) (length int, ok bool) {
	if !a.Is4() {
		return 0, false
	}
	mask := binary.BigEndian.Uint32(a.AsSlice())
	if mask>>24 == 0 {
		mask = ^mask
	}
	length = bits.OnesCount32(mask)
	return length, length >= 8 && length == bits.LeadingZeros32(^mask)
}

// networkHint suggests a spelling for a text that is not a network.
func networkHint(text string) string {
	address, mask, _ := strings.Cut(text, "/")
	a, _ := netip.ParseAddr(address)
	m, _ := netip.ParseAddr(mask)
	length, isMask := maskLength(m)
	octets := strings.TrimRight(text, ".*")
	missing := 3 - strings.Count(octets, ".")
	switch {
	case isOneOf(text, "all", "any", "*"):
		return `write [ 0.0.0.0/0, "::/0" ] for all addresses`
	case isOneOf(text, "private_ranges", "private"):
		return `write [ 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, 127.0.0.0/8, "fd00::/8", "::1" ]`
	case isOneOf(text, "localhost", "loopback"):
		return `write [ 127.0.0.1, "::1" ]`
	case strings.HasPrefix(text, "!") || isOneOf(text, "not", "deny"):
		return "networks cannot be excluded; list the others"
	case a.Is4() && isMask:
		return "write " + netip.PrefixFrom(a, length).Masked().String()
	case octets != text && missing > 0:
		if p, err := netip.ParsePrefix(fmt.Sprintf("%s%s/%d", octets, strings.Repeat(".0", missing), 32-8*missing)); err == nil {
			return "write " + p.String()
		}
	}
	return "write for example 10.0.0.0/8 or 192.0.2.7"
}
