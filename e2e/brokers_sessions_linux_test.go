package e2e

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// First bytes of MQTT 3.1.1 packets. mqttPublish has QoS 1.
const (
	mqttConnect   = 0x10
	mqttConnack   = 0x20
	mqttPublish   = 0x32
	mqttPuback    = 0x40
	mqttSubscribe = 0x82
	mqttSuback    = 0x90
	mqttDuplicate = 0x08 // a flag of mqttPublish
	mqttRetain    = 0x01 // a flag of mqttPublish
)

// mqttFleet is a set of MQTT devices with persistent sessions. It records which messages were acknowledged and which arrived.
type mqttFleet struct {
	name       string // the prefix of its client IDs and topics
	from       *host
	address    string // for the devices that grow adds
	maxBackoff time.Duration
	running    sync.WaitGroup

	mu        sync.Mutex // guards all below, and the devices
	random    *rand.Rand
	devices   []*mqttDevice
	byUser    map[string][]*mqttDevice // an organisation's devices share a user name
	sent      int                      // messages are numbered from 1
	acked     map[int]bool
	received  map[int]bool
	connected time.Time // of the latest login
}

// mqttDevice subscribes to the topic that equals its client ID. It reconnects with a backoff that begins at 1 s, and then repeats
// its unacknowledged messages.
type mqttDevice struct {
	id, user    string
	address     string
	conn        net.Conn // nil unless it is logged in
	subscribed  bool     // at least once
	subscribing bool     // it waits for a SUBACK
	lastID      uint16
	pending     map[uint16]mqttMessage
}

type mqttMessage struct {
	number int
	flags  byte
	body   []byte
}

func newMQTTFleet(t testing.TB, name string, from *host, address string) *mqttFleet {
	f := &mqttFleet{name: name, from: from, address: address, maxBackoff: 16 * time.Second, random: rand.New(rand.NewPCG(1, 0)),
		byUser: map[string][]*mqttDevice{}, acked: map[int]bool{}, received: map[int]bool{}}
	t.Cleanup(f.running.Wait)
	return f
}

// grow adds devices to an organisation until it has the given size. They connect at random times within 10 s.
func (f *mqttFleet) grow(ctx context.Context, user string, size int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.byUser[user]) < size {
		d := f.add(user, f.address)
		delay := time.Duration(f.random.Int64N(int64(10 * time.Second)))
		f.running.Go(func() { f.run(ctx, d, delay) })
	}
}

// add creates a device without connecting it. The caller must hold f.mu.
func (f *mqttFleet) add(user, address string) *mqttDevice {
	d := &mqttDevice{id: fmt.Sprint(f.name, "-", len(f.devices)), user: user, address: address, pending: map[uint16]mqttMessage{}}
	f.devices = append(f.devices, d)
	f.byUser[user] = append(f.byUser[user], d)
	return d
}

// run connects a device after a delay, and keeps it connected until ctx is done.
func (f *mqttFleet) run(ctx context.Context, d *mqttDevice, delay time.Duration) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
		}
		if conn, err := f.from.dial(ctx, "tcp", d.address); err == nil {
			stop := context.AfterFunc(ctx, func() { conn.Close() })
			f.serve(d, conn)
			stop()
			conn.Close()
		}
		f.mu.Lock()
		delay = min(max(2*delay, time.Second), f.maxBackoff)
		if d.conn != nil {
			delay = time.Second
		}
		d.conn = nil
		f.mu.Unlock()
	}
}

// serve logs in, and handles packets until the connection fails.
func (f *mqttFleet) serve(d *mqttDevice, conn net.Conn) {
	const version, userAndPassword, noKeepAlive = "\x04", "\xc0", "\x00\x00"
	conn.Write(mqttPacket(mqttConnect, mqttString("MQTT"), []byte(version+userAndPassword+noKeepAlive),
		mqttString(d.id), mqttString(d.user), mqttString(rabbitPassword)))
	conn.SetReadDeadline(time.Now().Add(patience))
	r := bufio.NewReader(conn)
	for {
		kind, err := r.ReadByte()
		if err != nil {
			return
		}
		size, err := binary.ReadUvarint(r)
		if err != nil {
			return
		}
		body := make([]byte, size)
		if _, err := io.ReadFull(r, body); err != nil || !f.handle(d, conn, kind, body) {
			return
		}
	}
}

// handle processes one packet, and reports whether the connection is still usable.
func (f *mqttFleet) handle(d *mqttDevice, conn net.Conn, kind byte, body []byte) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch kind &^ (mqttDuplicate | mqttRetain) {
	case mqttConnack:
		if body[1] != 0 {
			return false
		}
		conn.SetReadDeadline(time.Time{})
		d.conn = conn
		f.connected = time.Now()
		hasSession := body[0] == 1
		d.subscribing = d.subscribing || !hasSession || !d.subscribed
		if d.subscribing {
			conn.Write(mqttPacket(mqttSubscribe, []byte{0xff, 0xff}, mqttString(d.id), []byte{1}))
		}
		for _, m := range d.pending {
			conn.Write(mqttPacket(mqttPublish|mqttDuplicate|m.flags, m.body))
		}
	case mqttSuback:
		if body[2] != 1 {
			return false
		}
		d.subscribed = true
		d.subscribing = false
	case mqttPuback:
		id := binary.BigEndian.Uint16(body)
		if m, ok := d.pending[id]; ok {
			f.acked[m.number] = true
			delete(d.pending, id)
		}
	case mqttPublish:
		rest := body[2+binary.BigEndian.Uint16(body):]
		number, _ := strconv.Atoi(strings.TrimSpace(string(rest[2:])))
		f.received[number] = true
		conn.Write(mqttPacket(mqttPuback, rest[:2]))
	}
	return true
}

// publish sends 200 bytes from a random device to another of its organisation, unless the sender is offline.
func (f *mqttFleet) publish() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.devices) == 0 {
		return
	}
	d := f.devices[f.random.IntN(len(f.devices))]
	members := f.byUser[d.user]
	to := members[(slices.Index(members, d)+1+f.random.IntN(len(members)-1))%len(members)]
	if d.conn != nil && to.subscribed {
		f.send(d, to, 0)
	}
}

// send publishes the next message from d, which must be logged in, to the topic of another device. The caller must hold f.mu.
func (f *mqttFleet) send(d, to *mqttDevice, flags byte) {
	f.sent++
	d.lastID++
	body := fmt.Appendf(binary.BigEndian.AppendUint16(mqttString(to.id), d.lastID), "%200d", f.sent)
	d.pending[d.lastID] = mqttMessage{f.sent, flags, body}
	d.conn.Write(mqttPacket(mqttPublish|flags, body))
}

// unsettled describes why the fleet is not yet stable, or returns "" if all devices have been online for the given time.
func (f *mqttFleet) unsettled(quiet time.Duration) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, d := range f.devices {
		if d.conn == nil || !d.subscribed {
			return "device " + d.id + " is offline"
		}
	}
	if time.Since(f.connected) < quiet {
		return "devices of " + f.name + " are still reconnecting"
	}
	return ""
}

// counts returns the numbers of messages that were acknowledged, that arrived, and that were acknowledged but have not arrived.
func (f *mqttFleet) counts() (acked, received, lost int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for number := range f.acked {
		if !f.received[number] {
			lost++
		}
	}
	return len(f.acked), len(f.received), lost
}

func mqttString(s string) []byte {
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(s))), s...)
}

func mqttPacket(kind byte, parts ...[]byte) []byte {
	body := slices.Concat(parts...)
	return append(binary.AppendUvarint([]byte{kind}, uint64(len(body))), body...)
}

const (
	rabbitPassword = "secret"
	rabbitPatience = 5 * time.Minute // for a node's start, or for all devices to log in
)
