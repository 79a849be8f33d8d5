package protocol

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
)

const (
	maxLine  = 16 << 20 // enough for 10,000 services with long commands
	maxFiles = 4096
	perWrite = 200 // the kernel allows 253 descriptors per message
)

// Conn exchanges JSON messages, one per line, with attached file descriptors.
type Conn struct {
	*net.UnixConn
	input []byte
	files []*os.File // received but not yet taken
}

// Listener is a listening socket. An address may have several.
type Listener struct {
	Address string
	File    *os.File
}

// Addresses returns the address of each listener, for the message to which they are attached.
func Addresses(listeners []Listener) (list []string) {
	for _, l := range listeners {
		list = append(list, l.Address)
	}
	return list
}

// CloseAll closes the listeners.
func CloseAll(listeners []Listener) {
	for _, l := range listeners {
		l.File.Close()
	}
}

// Send writes one message with sockets attached. The caller still owns the sockets.
func (c *Conn) Send(message any, with []Listener) error {
	text, err := json.Marshal(message)
	if err != nil {
		return err
	}
	text = append(text, '\n')
	for len(with) > 0 {
		part := with[:min(len(with), perWrite)]
		with = with[len(part):]
		var numbers []int
		for _, l := range part {
			n, err := number(l.File)
			if err != nil {
				return fmt.Errorf("send the socket of %s: %w", l.Address, err)
			}
			numbers = append(numbers, n)
		}
		// Descriptors cannot be sent without data, so each write carries one byte of the message.
		if _, _, err := c.WriteMsgUnix(text[:1], syscall.UnixRights(numbers...), nil); err != nil {
			return err
		}
		text = text[1:]
	}
	_, err = c.Write(text)
	return err
}

// number returns f's descriptor, which is valid until f is closed. It avoids File.Fd, which could
// switch the file to blocking mode.
func number(f *os.File) (n int, err error) {
	raw, err := f.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) { n = int(fd) })
	}
	return n, err
}

// Receive reads and decodes one message.
func (c *Conn) Receive(message any) error {
	for {
		if i := bytes.IndexByte(c.input, '\n'); i >= 0 {
			line := c.input[:i]
			c.input = c.input[i+1:]
			return json.Unmarshal(line, message)
		}
		if len(c.input) > maxLine {
			return errors.New("supervisor protocol: message too long")
		}
		if err := c.fill(); err != nil {
			return err
		}
	}
}

func (c *Conn) fill() error {
	text := make([]byte, 64<<10)
	rights := make([]byte, syscall.CmsgSpace(perWrite*4))
	n, nr, _, _, err := c.ReadMsgUnix(text, rights)
	if nr > 0 {
		messages, err := syscall.ParseSocketControlMessage(rights[:nr])
		if err != nil {
			return err
		}
		for _, m := range messages {
			numbers, err := syscall.ParseUnixRights(&m)
			if err != nil {
				return err
			}
			for _, fd := range numbers {
				syscall.CloseOnExec(fd)
				c.files = append(c.files, os.NewFile(uintptr(fd), "listener"))
			}
		}
		if len(c.files) > maxFiles {
			return errors.New("supervisor protocol: too many descriptors")
		}
	}
	c.input = append(c.input, text[:max(n, 0)]...)
	if n == 0 && err == nil {
		return io.EOF
	}
	return err
}

// Take returns the sockets that were attached to a message.
func (c *Conn) Take(addresses []string) (listeners []Listener, err error) {
	if len(addresses) > len(c.files) {
		return nil, fmt.Errorf("supervisor protocol: expected %d sockets, received %d", len(addresses), len(c.files))
	}
	for i, a := range addresses {
		listeners = append(listeners, Listener{Address: a, File: c.files[i]})
	}
	c.files = c.files[len(addresses):]
	return listeners, nil
}

// Close closes the connection, and the received sockets that were not taken.
func (c *Conn) Close() error {
	for _, f := range c.files {
		f.Close()
	}
	c.files = nil
	return c.UnixConn.Close()
}
