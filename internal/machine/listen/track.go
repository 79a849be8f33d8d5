package listen

import (
	"errors"
	"net"
	"sync"
	"time"
)

// TrackedListener is a listener that signals when accepting starts and when it is closed.
type TrackedListener struct {
	net.Listener
	Accepting, Closed chan struct{} // closed at the respective event
	accepting, closed func()
}

// Track wraps ln in a TrackedListener.
func Track(ln net.Listener) *TrackedListener {
	l := &TrackedListener{Listener: ln, Accepting: make(chan struct{}), Closed: make(chan struct{})}
	l.accepting = sync.OnceFunc(func() { close(l.Accepting) })
	l.closed = sync.OnceFunc(func() { close(l.Closed) })
	return l
}

func (l *TrackedListener) Accept() (net.Conn, error) {
	l.accepting()
	return l.Listener.Accept()
}

// Sockets returns the listener's individual sockets, for an engine that accepts from them directly.
// Calling it counts as the start of accepting.
func (l *TrackedListener) Sockets() []net.Listener {
	defer l.accepting()
	if multi, ok := l.Listener.(interface{ Sockets() []net.Listener }); ok {
		return multi.Sockets()
	}
	return []net.Listener{l.Listener}
}

func (l *TrackedListener) Close() error {
	err := l.Listener.Close()
	l.closed()
	return err
}

// SetDeadline sets the deadline for Accept, like that of [net.TCPListener].
func (l *TrackedListener) SetDeadline(t time.Time) error {
	if d, ok := l.Listener.(interface{ SetDeadline(time.Time) error }); ok {
		return d.SetDeadline(t)
	}
	return errors.ErrUnsupported
}
