package probe

import (
	"crypto/rand"
	"errors"
	"io"
)

// MQTT 3.1.1 packets, which MQTT 5 brokers also accept.
const (
	// mqttConnect requests a clean session with a keep-alive of 60 s. It is followed by a client ID
	// of 23 letters and digits, the longest that every broker must accept (MQTT-3.1.3-5).
	mqttConnect    = "\x10\x23" + "\x00\x04MQTT\x04" + "\x02" + "\x00\x3c" + "\x00\x17"
	mqttConnack    = 0x20
	mqttDisconnect = "\xe0\x00"
)

var errNoConnack = errors.New("the response is not a CONNACK")

// checkMQTT sends a CONNECT and accepts any CONNACK as success, because the probe has no
// credentials. That includes "server unavailable", which brokers return when they are full or busy;
// marking such a broker dead would send all its devices to the others.
func checkMQTT(c io.ReadWriter) error {
	id := "roostprobe" + rand.Text()[:13] // a broker disconnects the older of two clients with the same ID
	if _, err := io.WriteString(c, mqttConnect+id); err != nil {
		return err
	}
	var answer [4]byte
	if _, err := io.ReadFull(c, answer[:]); err != nil {
		return err
	}
	kind, length, flags, code := answer[0], answer[1], answer[2], answer[3]
	if kind != mqttConnack || length < 2 || flags > 1 {
		return errNoConnack
	}
	if code == 0 {
		io.WriteString(c, mqttDisconnect) // avoids an error in the broker's log; failure is harmless
	}
	return nil
}
