package engine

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

	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/engine/kernel/tcpack"
)

// bridge lets a loop use a net.Conn. Goroutines copy data between the net.Conn and a socket pair. A
// socket pair has neither resets nor acknowledgments, so the bridge reports those separately.
type bridge struct {
	fd        int32 // the loop's end
	near, far net.Conn
	broke     atomic.Bool // far broke, so the loop must treat EOF as a reset
	aborted   atomic.Bool // the loop aborted the connection
}

// bridgeLinger is how long the peer has to read the remaining data after the loop has closed its
// end.
const bridgeLinger = 30 * time.Second

// newBridge returns a bridge to far. It takes ownership of far, even on error.
func newBridge(far net.Conn) (*bridge, error) {
	fds, err := kernel.SocketPair()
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

// run copies data until both directions have ended or ctx is done.
func (b *bridge) run(ctx context.Context) {
	defer b.near.Close()
	defer b.far.Close()
	// Close the raw connection first. By then TLS has either sent close_notify or must not send it.
	defer b.rawConn().Close()
	defer context.AfterFunc(ctx, func() { b.abort(); b.near.Close() })()
	var up sync.WaitGroup
	up.Go(b.send)
	if _, err := io.Copy(b.near, b.far); err != nil {
		b.broke.Store(true)
	}
	closeWrite(b.near)
	up.Wait()
}

// send copies the loop's output to far, and then half-closes far.
func (b *bridge) send() {
	_, err := io.Copy(b.far, b.near)
	if err != nil {
		b.broke.Store(true) // a socket reports an error only once, so the reader may see a clean EOF
	} else if !b.aborted.Load() {
		err = closeWrite(b.far)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		b.abort() // the data is incomplete, so the peer must not see a clean close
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

// abort makes the connection close with a reset. Unlike Close, it does not wait for the goroutines.
func (b *bridge) abort() {
	if tcp, ok := b.rawConn().(*net.TCPConn); ok {
		tcp.SetLinger(0)
	}
	b.aborted.Store(true)
	b.far.SetDeadline(time.Now())
}

// rawConn returns the connection below TLS.
func (b *bridge) rawConn() net.Conn {
	for c := b.far; ; {
		above, ok := c.(interface{ NetConn() net.Conn })
		if !ok {
			return c
		}
		c = above.NetConn()
	}
}

func (b *bridge) unacked(reported bool) (unacked bool) {
	b.control(func(fd int) { unacked = tcpack.Unacked(fd, reported) })
	return unacked
}

// control calls f with the descriptor of the socket to the peer, if that socket is open.
func (b *bridge) control(f func(fd int)) {
	if c, ok := b.rawConn().(syscall.Conn); ok {
		if raw, err := c.SyscallConn(); err == nil {
			raw.Control(func(fd uintptr) { f(int(fd)) })
		}
	}
}
