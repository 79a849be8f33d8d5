package reactor

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"roost/internal/traffic/ack"
)

// bridge lets a loop use a net.Conn: goroutines copy between that and a socket pair. A socket pair has no reset and no acknowledgements,
// so the bridge tells of those.
type bridge struct {
	fd        int32 // the loop's end
	near, far net.Conn
	broke     atomic.Bool // far did: the end that the loop reads is a reset
	aborted   atomic.Bool // by the loop
}

// bridgeLinger is how long the other side may take for what the loop wrote before it closed its end.
const bridgeLinger = 30 * time.Second

// newBridge owns far.
func newBridge(far net.Conn) (*bridge, error) {
	fds, err := socketPair()
	if err != nil {
		far.Close()
		return nil, err
	}
	file := os.NewFile(uintptr(fds[1]), "bridge")
	defer file.Close() // net.FileConn duplicates it
	near, err := net.FileConn(file)
	if err != nil {
		far.Close()
		syscall.Close(fds[0])
		return nil, err
	}
	return &bridge{fd: int32(fds[0]), near: near, far: far}, nil
}

// run copies until both directions have ended, or ctx has.
func (b *bridge) run(ctx context.Context) {
	defer b.near.Close()
	defer b.far.Close()
	defer b.bare().Close() // first: TLS has said by then that it ends, or must not
	defer context.AfterFunc(ctx, func() { b.abort(); b.near.Close() })()
	var up sync.WaitGroup
	up.Go(b.send)
	if _, err := io.Copy(b.near, b.far); err != nil {
		b.broke.Store(true)
	}
	closeWrite(b.near)
	up.Wait()
}

// send copies what the loop writes, and then its end.
func (b *bridge) send() {
	_, err := io.Copy(b.far, b.near)
	if err != nil {
		b.broke.Store(true) // a socket tells only one call, so reading may find an ordinary end
	} else if !b.aborted.Load() {
		err = closeWrite(b.far)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		b.abort() // the other side has not got all, and must not believe so
	}
}

func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// release is called when the loop has closed its end.
func (b *bridge) release() {
	if !b.aborted.Load() {
		b.far.SetReadDeadline(time.Now())
		b.far.SetWriteDeadline(time.Now().Add(bridgeLinger))
	}
}

// abort has the connection reset. It does not wait for the goroutines, as Close would.
func (b *bridge) abort() {
	if tcp, ok := b.bare().(*net.TCPConn); ok {
		tcp.SetLinger(0)
	}
	b.aborted.Store(true)
	b.far.SetDeadline(time.Now())
}

// bare returns the connection below TLS.
func (b *bridge) bare() net.Conn {
	for c := b.far; ; {
		above, ok := c.(interface{ NetConn() net.Conn })
		if !ok {
			return c
		}
		c = above.NetConn()
	}
}

func (b *bridge) unacked(suspect bool) (unacked bool) {
	b.control(func(fd int) { unacked = ack.Unacked(fd, suspect) })
	return unacked
}

// control calls f with the socket to the other balancer, if that is open.
func (b *bridge) control(f func(fd int)) {
	if c, ok := b.bare().(syscall.Conn); ok {
		if raw, err := c.SyscallConn(); err == nil {
			raw.Control(func(fd uintptr) { f(int(fd)) })
		}
	}
}
