package h2

import "bytes"

// Urgency is the priority of a response (RFC 9218, 4). Lower values are sent first. The value is
// twice the parameter u, plus one if the parameter i is set.
type Urgency uint8

// DefaultUrgency applies to requests without a priority. Unlike the RFC's default, which applies
// once a priority is sent, it is incremental. Otherwise the first of several long calls on a
// connection would starve the others.
const DefaultUrgency Urgency = 3<<1 | 1

// Incremental reports whether streams of this urgency take turns. If not, the oldest is sent first.
func (u Urgency) Incremental() bool { return u&1 != 0 }

// ParseUrgency parses a Priority field. It ignores unknown or invalid parameters, as the RFC
// requires.
func ParseUrgency(value []byte) Urgency {
	u := Urgency(3 << 1)
	for member := range bytes.SplitSeq(value, []byte(",")) {
		member, _, _ = bytes.Cut(bytes.TrimSpace(member), []byte(";"))
		switch {
		case string(member) == "i" || string(member) == "i=?1":
			u |= 1
		case string(member) == "i=?0":
			u &^= 1
		case len(member) == 3 && string(member[:2]) == "u=" && '0' <= member[2] && member[2] <= '7':
			u = Urgency(member[2]-'0')<<1 | u&1
		}
	}
	return u
}
