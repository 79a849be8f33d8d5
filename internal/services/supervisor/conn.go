package supervisor

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/services/lifecycle"
)

// The client and the supervisor may be different versions. Fields and calls may be added, but
// existing ones must keep their meaning.
type (
	request struct {
		Call      string         `json:"call"`
		Service   core.ServiceID `json:"service,omitempty"`
		Services  []core.Service `json:"services,omitempty"`
		Addresses []string       `json:"addresses,omitempty"` // one per attached socket
		Lines     int            `json:"lines,omitempty"`
		Follow    bool           `json:"follow,omitempty"`
		Path      string         `json:"path,omitempty"`

		IDs      []core.ServiceID `json:"ids,omitempty"`
		Within   time.Duration    `json:"within,omitempty"`    // see Client.End
		AsClient bool             `json:"as_client,omitempty"` // see Client.Demand
	}
	reply struct {
		Error     string   `json:"error,omitempty"`
		Unknown   bool     `json:"unknown,omitempty"` // the service does not exist
		Version   string   `json:"version,omitempty"`
		Build     string   `json:"build,omitempty"`
		Services  []Status `json:"services,omitempty"`
		Addresses []string `json:"addresses,omitempty"`

		Address *AddressError `json:"address_error,omitempty"` // set in addition to Error

		WithBalancer bool             `json:"with_balancer,omitempty"`
		Loads        []lifecycle.Load `json:"loads,omitempty"`
		AllIDs       bool             `json:"all_ids,omitempty"` // the command has also reached the request's IDs
	}
)

const (
	maxLine  = 16 << 20 // enough for 10,000 services with long commands
	maxFiles = 4096
	perWrite = 200 // the kernel allows 253 descriptors per message
)

// conn exchanges JSON messages, one per line, with attached file descriptors.
type conn struct {
	*net.UnixConn
	input []byte
	files []*os.File // received but not yet taken
}

// Listener is a listening socket. An address may have several.
type Listener struct {
	Address string
	File    *os.File
}

func addresses(listeners []Listener) (list []string) {
	for _, l := range listeners {
		list = append(list, l.Address)
	}
	return list
}

func closeAll(listeners []Listener) {
	for _, l := range listeners {
		l.File.Close()
	}
}

func (c *conn) send(message any, with []Listener) error {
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

// receive reads and decodes one message.
func (c *conn) receive(message any) error {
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

func (c *conn) fill() error {
	text, rights := make([]byte, 64<<10), make([]byte, syscall.CmsgSpace(perWrite*4))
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

// take returns the sockets that were attached to a message.
func (c *conn) take(addresses []string) (listeners []Listener, err error) {
	if len(addresses) > len(c.files) {
		return nil, fmt.Errorf("supervisor protocol: expected %d sockets, received %d", len(addresses), len(c.files))
	}
	for i, a := range addresses {
		listeners = append(listeners, Listener{Address: a, File: c.files[i]})
	}
	c.files = c.files[len(addresses):]
	return listeners, nil
}

func (c *conn) Close() error {
	for _, f := range c.files {
		f.Close()
	}
	c.files = nil
	return c.UnixConn.Close()
}
