package rate

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"roost/internal/core"
)

// A bucket's ID combines the ID of its limit with the client's network, or with the key's hash from
// the pool's table. It is therefore the same on all balancers. Changing how IDs are computed makes two
// releases count separately.

// Subject is the client or key that a request is counted for. It is small enough to stay in registers.
type Subject struct {
	id  uint64
	key *core.Key // nil for a client
}

// ipv4Mark turns an IPv4 address into a /64 of the reserved network ::/8.
const ipv4Mark = 0xffff << 32

// loopback6 stands for ::/64, which has ::1, because 0 stands for the clients without an address.
const loopback6 = 1

// Client returns the subject for an unmapped address. An IPv6 address counts as its /64, because a
// single host can use the whole network. All clients without an address are one subject.
func Client(addr netip.Addr) Subject {
	if addr.Is4() {
		b := addr.As4()
		return Subject{id: ipv4Mark | uint64(binary.BigEndian.Uint32(b[:]))}
	}
	b := addr.As16()
	if network := binary.BigEndian.Uint64(b[:8]); network != 0 || !addr.IsValid() {
		return Subject{id: network}
	}
	return Subject{id: loopback6}
}

// Network returns the addresses of a client's subject, or an invalid prefix if it has none.
func (s Subject) Network() netip.Prefix {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], s.id)
	switch {
	case s.id == 0:
		return netip.Prefix{}
	case s.id == loopback6:
		return netip.PrefixFrom(netip.IPv6Loopback(), 128)
	case s.id>>32 == ipv4Mark>>32:
		return netip.PrefixFrom(netip.AddrFrom4([4]byte(b[4:])), 32)
	}
	return netip.PrefixFrom(netip.AddrFrom16(b), 64)
}

// Key returns the subject for a key, which must have its hash. The subject refers to key without
// copying it.
func Key(key *core.Key) Subject { return Subject{uint64(key.Hash), key} }

// bucket returns the ID of the subject's bucket for a limit. It is never 0, which marks unused slots.
func (s Subject) bucket(r *core.Rate) uint64 { return max(s.id^r.ID, 1) }

// Compile sets the Cost and ID of the routes' limits. An ID does not depend on the route's name or
// position, because both can change when another route is added.
func Compile(routes []*core.Route) {
	var h core.Hash
	seen := map[string]uint64{} // routes on different listeners may have the same match and limit
	for _, rt := range routes {
		for i := range rt.Rates {
			r := &rt.Rates[i]
			text := fmt.Sprintf("%s %d %d %d %t", matchText(&rt.Match), r.Count, r.Per, r.Burst, r.ByKey)
			r.ID = uint64(h.Sum(binary.BigEndian.AppendUint64([]byte(text), seen[text])))
			r.Cost = r.Per / time.Duration(r.Count)
			seen[text]++
		}
	}
}

func matchText(m *core.Match) string {
	var b strings.Builder
	// Balancers must derive the same ID during an upgrade, so this text is part of the protocol.
	first := min(len(m.Hosts), 1)
	fmt.Fprintf(&b, "%q %q %q", strings.Join(m.Hosts[:first], ""), m.Hosts[first:], m.Methods)
	for i := range m.Paths {
		fmt.Fprintf(&b, " path %q", m.Paths[i].Text)
	}
	for _, f := range m.Fields {
		fmt.Fprintf(&b, " field %q %q %t", f.Name, f.Exact, f.Absent)
	}
	for _, f := range m.Query {
		fmt.Fprintf(&b, " query %q %q %t", f.Name, f.Exact, f.Absent)
	}
	for _, j := range m.JSON {
		fmt.Fprintf(&b, " json %q %q %t %t", j.Path, j.Values, j.Any, j.Absent)
	}
	for _, p := range m.Clients {
		fmt.Fprintf(&b, " client %s", p)
	}
	return b.String()
}
