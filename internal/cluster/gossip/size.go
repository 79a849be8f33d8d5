package gossip

// No packet exceeds 1,280 bytes, the minimum MTU of IPv6 (RFC 8200, 5), because tunnels and
// firewalls often drop larger packets or their fragments. TestPacketsFitTheMinimumMTU
// checks these overheads against memberlist.
const (
	// maxPayload is the maximum UDP payload, after the headers of IPv6 and UDP.
	maxPayload = 1280 - 40 - 8
	// checksumBytes is the CRC that memberlist adds after it has filled a packet.
	checksumBytes = 5
	// envelopeBytes covers the label with its header, and the version, nonce and tag of encryption.
	envelopeBytes = 2 + len("roost1-0123456789ab") + 1 + 12 + 16
	// maxMessage is the maximum size of a message that has a packet to itself. memberlist adds one
	// byte for the type.
	maxMessage = maxPayload - checksumBytes - envelopeBytes - 1

	// maxRumor is the maximum encoded size of a topic sent in a packet. memberlist reserves two
	// bytes for the header of a compound message, and two for each part.
	maxRumor = maxMessage - 2 - 2
	// MaxDatagram is the maximum total size of the topic and body passed to Broadcast. The header
	// has the kind, two incarnations, two times and the topic's length.
	MaxDatagram = maxMessage - (1 + 2*16 + 2*9 + 1)
)
