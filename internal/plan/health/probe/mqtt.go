package probe

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"math/bits"
	"syscall"

	"roost/internal/core"
)

// No single CONNECT suits every broker:
//
//	broker      mqttWithoutID                      mqttLogin
//	most        reject it at once                  accept or reject it at once
//	RabbitMQ    rejects it at once                 rejects it after 3 s
//	NanoMQ      accepts it, and keeps a session    accepts it at once
//	MQTTnet     closes without a CONNACK           accepts or rejects it at once
//
// If NanoMQ requires passwords, it closes without a CONNACK for both, and still keeps the session.
//
// A check prefers mqttWithoutID, which reaches no login backend. A node that does not reject that packet gets mqttLogin.

// MQTT 3.1.1 packets, which MQTT 5 brokers also accept.
const (
	// mqttWithoutID has an empty client ID and no clean session, which a broker must reject with a
	// CONNACK (MQTT-3.1.3-8).
	mqttWithoutID = "\x10\x0c" + "\x00\x04MQTT\x04" + "\x00" + "\x00\x3c" + "\x00\x00"
	// mqttLogin requests a clean session. It is followed by a client ID of 23 letters and digits, the
	// longest that every broker must accept (MQTT-3.1.3-5).
	mqttLogin      = "\x10\x23" + "\x00\x04MQTT\x04" + "\x02" + "\x00\x3c" + "\x00\x17"
	mqttConnack    = 0x20
	mqttDisconnect = "\xe0\x00"
)

var errNoConnack = errors.New("the response is not a CONNACK")

// mqttDialect is the choice of CONNECT for one node.
type mqttDialect struct {
	logsIn   bool // send mqttLogin
	settled  bool // a CONNACK has confirmed the choice
	loggedIn bool // an earlier mqttLogin has got a CONNACK

	closedLogins uint // times that the broker has closed the connection after mqttLogin
}

// switchPacket chooses the other packet after a CONNECT has got no CONNACK, and reports whether the choice has changed. A broker that
// closes the connection after both packets gets mqttWithoutID ever more rarely, because each such packet may leave a session.
func (d *mqttDialect) switchPacket(timedOut bool) bool {
	if d.logsIn && !timedOut {
		d.closedLogins++
		if isPowerOfTwo := bits.OnesCount(d.closedLogins) == 1; !isPowerOfTwo {
			return false
		}
	}
	d.logsIn = !d.logsIn
	return true
}

// connackError is the failure of a check whose CONNECT got no CONNACK.
type connackError struct{ error }

func (e connackError) Unwrap() error { return e.error }

// attemptAnyConnect is like attempt. Until the choice is settled, it alternates between the two packets: at once
// if the broker closes the connection, and in the next check after a timeout.
func (p *Prober) attemptAnyConnect(ctx context.Context, t *core.Target, d *mqttDialect) (memory float64, err error) {
	for range 2 {
		memory, err = p.attempt(ctx, t, d)
		if errors.Is(err, syscall.ECONNREFUSED) { // the next broker at this address may be of another kind
			*d = mqttDialect{}
		}
		if d.settled || !errors.As(err, new(connackError)) {
			break
		}
		if timedOut := ctx.Err() != nil; !d.switchPacket(timedOut) || timedOut {
			break
		}
	}
	return memory, err
}

// check sends a CONNECT and accepts any CONNACK as success, because it shows that the broker
// responds. That includes "server unavailable", which brokers return when they are full or busy;
// marking such a broker unhealthy would send all its devices to the others.
func (d *mqttDialect) check(c io.ReadWriter) error {
	packet := mqttWithoutID
	if d.logsIn {
		packet = mqttLogin + "roostprobe" + rand.Text()[:13] // a broker disconnects the older of two clients with one ID
	}
	if _, err := io.WriteString(c, packet); err != nil {
		return err
	}
	var answer [4]byte
	if _, err := io.ReadFull(c, answer[:]); err != nil {
		return err
	}
	kind := answer[0]
	length := answer[1]
	flags := answer[2]
	code := answer[3]
	if kind != mqttConnack || length < 2 || flags > 1 {
		return errNoConnack
	}
	d.noteConnack(code == 0)
	if code == 0 {
		io.WriteString(c, mqttDisconnect) // avoids an error in the broker's log; failure is harmless
	}
	return nil
}

func (d *mqttDialect) noteConnack(accepted bool) {
	if d.logsIn && !d.settled && !d.loggedIn {
		// The broker may only have been starting or stalled when it got mqttWithoutID, so try that again.
		*d = mqttDialect{loggedIn: true}
		return
	}
	d.settled = true
	d.logsIn = d.logsIn || accepted
}
