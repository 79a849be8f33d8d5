// Package mqtt parses the CONNECT packet of MQTT 3.1, 3.1.1 and 5 without allocating.
//
// It validates only as much as it needs to find the fields. Accepting or rejecting the client is
// left to the broker.
package mqtt

// Verdict classifies the first bytes of a connection. Only More can change when further bytes
// arrive.
type Verdict uint8

const (
	More     Verdict = iota // possibly an incomplete CONNECT
	Complete                // the bytes begin with a complete CONNECT
	Invalid
)

// Protocol versions, as numbered in CONNECT.
const (
	V31  = 3
	V311 = 4
	V5   = 5
)

// Connect holds the fields that were read so far, regardless of the verdict. A field that is set
// does not change when more bytes arrive. The strings point into the input.
type Connect struct {
	Size      int // size of the whole packet
	Version   uint8
	MaxPacket uint32 // largest packet that the client accepts; 0 if it sets no limit
	ClientID  string
	WillTopic string
	Username  string

	properties string
}

// TypeConnect is the first byte of a CONNECT.
const TypeConnect = 0x10

const (
	bridgeBit = 0x80 // set in the version by mosquitto's bridges

	hasWill     = 0x04
	hasUsername = 0x80
)

// The properties of CONNECT (MQTT 5, 3.1.2.11).
const (
	sessionExpiry  = 0x11
	authMethod     = 0x15
	authData       = 0x16
	problemInfo    = 0x17
	responseInfo   = 0x19
	receiveMaximum = 0x21
	topicAliases   = 0x22
	userProperty   = 0x26
	maxPacketSize  = 0x27
)

// ReadConnect parses as much as is available of the packet at the start of first.
func ReadConnect(first string) (c Connect, v Verdict) {
	const longestHeader = 5
	r := newReader(first, longestHeader)
	r.require(r.number(1) == TypeConnect)
	r.left = r.varint()
	if !r.ok() {
		return c, r.verdict
	}
	c.Size = len(first) - len(r.rest) + r.left

	n := int(r.number(2))
	r.require(n == len("MQTT") || n == len("MQIsdp"))
	name := r.take(n)
	version := uint8(r.number(1)) &^ bridgeBit
	r.require((name == "MQIsdp" && version == V31) || (name == "MQTT" && (version == V311 || version == V5)))
	if !r.ok() {
		return c, r.verdict
	}
	c.Version = version
	flags := r.number(1)
	r.take(2) // keep alive
	if version == V5 {
		r.require(c.setProperties(r.take(r.varint())))
	}
	c.ClientID = r.text()
	if flags&hasWill != 0 {
		if version == V5 {
			r.take(r.varint()) // will properties
		}
		c.WillTopic = r.text()
		r.text() // will message
	}
	if flags&hasUsername != 0 && (version != V31 || r.left > 0) { // 3.1 may set the flag but omit the name
		c.Username = r.text()
	}
	r.take(r.left) // the password
	return c, r.verdict
}

func (c *Connect) setProperties(all string) bool {
	r := newReader(all, len(all))
	for r.ok() && r.left > 0 {
		if id, _, value := r.property(); id == maxPacketSize {
			c.MaxPacket = bigEndian(value)
		}
	}
	c.properties = all
	return r.ok()
}

// UserProperty returns the value of the first user property with the given name, or "".
func (c *Connect) UserProperty(name string) string {
	r := newReader(c.properties, len(c.properties))
	for r.ok() && r.left > 0 {
		if id, n, value := r.property(); id == userProperty && n == name {
			return value
		}
	}
	return ""
}
