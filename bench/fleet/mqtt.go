package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"time"
)

// First bytes of the MQTT 3.1.1 packets in use.
const (
	typeConnect         = 0x10
	typeConnack         = 0x20
	typeRetainedPublish = 0x31
	typeSubscribe       = 0x82
	typeUnsubscribe     = 0xa2
	typePing            = 0xc0
	typePingResponse    = 0xd0
)

const (
	// brokerTopic is the topic whose retained message is the broker's number.
	brokerTopic = "broker"
	keepAlive   = 60 * time.Second
	maxPacket   = 1024
)

func packet(first byte, fields ...[]byte) []byte {
	body := slices.Concat(fields...)
	return append(binary.AppendUvarint([]byte{first}, uint64(len(body))), body...)
}

func uint16Field(n int) []byte { return binary.BigEndian.AppendUint16(nil, uint16(n)) }

func stringField(s string) []byte { return append(uint16Field(len(s)), s...) }

func readPacket(r *bufio.Reader) (first byte, body []byte, err error) {
	if first, err = r.ReadByte(); err != nil {
		return 0, nil, err
	}
	size, err := binary.ReadUvarint(r)
	if err != nil {
		return 0, nil, err
	}
	if size > maxPacket {
		return 0, nil, fmt.Errorf("MQTT packet of %d bytes is too large", size)
	}
	body = make([]byte, size)
	_, err = io.ReadFull(r, body)
	return first, body, err
}

// handshake sends a CONNECT with name as both client ID and user name, and waits for the broker to
// accept it.
func handshake(w io.Writer, r *bufio.Reader, name string) error {
	const version, userNameAndCleanSession = 4, 0x82
	connect := packet(typeConnect, stringField("MQTT"), []byte{version, userNameAndCleanSession},
		uint16Field(int(keepAlive.Seconds())), stringField(name), stringField(name))
	if _, err := w.Write(connect); err != nil {
		return err
	}
	first, body, err := readPacket(r)
	if err != nil {
		return err
	}
	if first != typeConnack || len(body) != 2 || body[1] != 0 {
		return fmt.Errorf("CONNECT was refused with packet %#x %x", first, body)
	}
	return nil
}
