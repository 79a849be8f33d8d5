package mqtt

// reader reads the values of a packet in sequence. After a missing or invalid value, all further
// values are empty.
type reader struct {
	rest    string
	left    int // bytes left in the packet, including those not yet received
	verdict Verdict
}

func newReader(b string, size int) reader { return reader{b, size, Complete} }

func (r *reader) ok() bool { return r.verdict == Complete }

func (r *reader) require(holds bool) {
	if r.ok() && !holds {
		r.verdict = Invalid
	}
}

func (r *reader) take(n int) (b string) {
	switch r.require(n <= r.left); {
	case !r.ok():
	case n > len(r.rest):
		r.verdict = More
	default:
		b = r.rest[:n]
		r.rest = r.rest[n:]
		r.left = r.left - n
	}
	return b
}

func (r *reader) number(size int) uint32 { return bigEndian(r.take(size)) }

func (r *reader) text() string { return r.take(int(r.number(2))) }

// varint reads up to four groups of seven bits, least significant first.
func (r *reader) varint() (n int) {
	for i := range 4 {
		b := int(r.number(1))
		if n |= b & 0x7f << (7 * i); b < 0x80 {
			return n
		}
	}
	r.require(false)
	return 0
}

// property reads one CONNECT property. Only a user property has a name.
func (r *reader) property() (id uint32, name, value string) {
	switch id = r.number(1); id {
	case problemInfo, responseInfo:
		value = r.take(1)
	case receiveMaximum, topicAliases:
		value = r.take(2)
	case sessionExpiry, maxPacketSize:
		value = r.take(4)
	case authMethod, authData:
		value = r.text()
	case userProperty:
		name, value = r.text(), r.text()
	default:
		r.require(false)
	}
	return id, name, value
}

func bigEndian(b string) (n uint32) {
	for i := range len(b) {
		n = n<<8 | uint32(b[i])
	}
	return n
}
