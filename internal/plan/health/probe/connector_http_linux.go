package probe

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core/mono"
)

const (
	// maxPlainRequest is the longest path and host of a plain probe. Even when they are escaped, the request fits into a
	// new socket's buffer.
	maxPlainRequest = 512
	// maxPlainResponse is the most that the connector reads of a response itself, so that no node can keep it busy.
	maxPlainResponse = 8 << 10
)

// sendRequest sends the request of an HTTP check on a new connection. reset is the error with which the node has already
// closed the connection, if any.
func (c *connector) sendRequest(ctx context.Context, k *plainProbe, reset error) progress {
	t := &k.schedule.target
	if k.request, k.err = c.prober.newRequest(t); k.err != nil {
		return finished
	}
	c.request.Reset()
	err := reset
	if err == nil {
		err = k.request.Write(&c.request)
	}
	if err == nil {
		err = unix.Send(k.socket, c.request.Bytes(), unix.MSG_NOSIGNAL)
	}
	if err != nil {
		k.err = connectionError{explain(ctx, t, requestStep(t, k.request), err)}
		return finished
	}
	return waiting
}

// readResponse judges a response that has begun to arrive. Most responses arrive whole. An incomplete or large response is
// handed to a goroutine, which parses it again from the start.
func (c *connector) readResponse(ctx context.Context, k *plainProbe) progress {
	c.arrived = arrivedBytes{socket: k.socket, read: c.arrived.read[:0]}
	k.judge(ctx, &c.arrived, &c.reader)
	if !c.arrived.incomplete {
		return finished
	}
	probe := *k
	begun := bytes.NewReader(bytes.Clone(c.arrived.read))
	limited, cancel := context.WithTimeout(ctx, k.deadline.Sub(mono.Now()))
	c.prober.setCancel(k.schedule, cancel)
	c.owner.Go(func() {
		defer cancel()
		probe.awaitRest(limited, begun)
		c.report(ctx, &probe)
	})
	return handedOver
}

// awaitRest judges a response whose first bytes are in begun, and closes the socket.
func (k *plainProbe) awaitRest(ctx context.Context, begun io.Reader) {
	socket := os.NewFile(uintptr(k.socket), "connection")
	defer socket.Close()
	interrupted := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		socket.SetReadDeadline(time.Unix(0, 1))
		close(interrupted)
	})
	k.judge(ctx, io.MultiReader(begun, socket), bufio.NewReader(nil))
	if !stop() {
		<-interrupted
	}
}

// judge reads a response from r through buf, and sets the outcome of the probe.
func (k *plainProbe) judge(ctx context.Context, r io.Reader, buf *bufio.Reader) {
	res, err := readHTTP1(r, buf, k.request)
	k.memory, k.err = judgeResponse(ctx, &k.schedule.target, k.request, res, err)
}

// arrivedBytes reads from a socket without waiting, and keeps a copy.
type arrivedBytes struct {
	socket     int
	read       []byte
	incomplete bool // a read has failed because no more bytes have arrived, or because of maxPlainResponse
}

func (a *arrivedBytes) Read(b []byte) (int, error) {
	if a.incomplete || len(a.read) >= maxPlainResponse {
		a.incomplete = true
		return 0, unix.EAGAIN
	}
	n, err := unix.Read(a.socket, b[:min(len(b), maxPlainResponse)])
	switch {
	case err != nil:
		a.incomplete = err == unix.EAGAIN || err == unix.EINTR
		return 0, err
	case n == 0:
		return 0, io.EOF
	}
	a.read = append(a.read, b[:n]...)
	return n, nil
}
