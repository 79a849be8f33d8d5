package sockets

import (
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func (p *program) watchArrivals() *Arrivals {
	return WatchArrivals(func() []syscall.Conn { return []syscall.Conn{p.listener} })
}

func (p *program) arrived(a *Arrivals) bool {
	p.t.Helper()
	c, err := a.Observe(Scope{Port: p.port, Processes: []int{p.process.Pid}, Others: true})
	if err != nil {
		p.t.Fatal(err)
	}
	return c.Arrived
}

// visit makes one request and closes first, which leaves no trace among the program's sockets.
func visit(t *testing.T, network, address string) {
	t.Helper()
	c, err := net.Dial(network, address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	sendLine(t, c, "hello")
}

func (p *program) hasFlag(flag int) (has bool) {
	Control(p.listener, func(fd int) {
		flags, _ := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
		has = flags&flag != 0
	})
	return has
}

func TestArrivalsReportEachShortConnectionOnce(t *testing.T) {
	p := start(t)
	other := start(t)
	a := p.watchArrivals()
	unrelated := other.watchArrivals()
	defer unrelated.Close()
	for range 50 {
		if p.arrived(a) {
			t.Fatal("Arrived = true without a new connection, want false")
		}
		visit(t, "tcp", p.addr)
		waittest.For(t, "O_ASYNC is cleared after the first connection", func() bool { return !p.hasFlag(unix.O_ASYNC) })
		if !p.arrived(a) {
			t.Fatal("Arrived = false after a short connection, want true")
		}
	}
	if other.arrived(unrelated) {
		t.Error("Arrived = true for a listener without connections, want false")
	}
	a.Close()
	if p.hasFlag(unix.O_ASYNC) || !p.hasFlag(unix.O_NONBLOCK) {
		t.Errorf("after Close the listener has O_ASYNC %v and O_NONBLOCK %v, want false and true", p.hasFlag(unix.O_ASYNC), p.hasFlag(unix.O_NONBLOCK))
	}
}

func TestArrivalsOnTheProgramsOwnListeners(t *testing.T) {
	dir, err := os.MkdirTemp("", "sockets") // t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	for network, address := range map[string]string{"tcp": porttest.Free(t), "unix": filepath.Join(dir, "s")} {
		p := start(t)
		sendLine(t, p.dial(), "listen "+network+" "+address)
		a := p.watchArrivals()
		defer a.Close()
		if p.arrived(a) {
			t.Errorf("%s: Arrived = true without a connection, want false", network)
		}
		visit(t, network, address)
		waittest.For(t, "the arrival over "+network+" is reported", func() bool { return p.arrived(a) })
	}
}

func TestArrivalsLeaveOutAnnouncedConnections(t *testing.T) {
	p := start(t)
	a := p.watchArrivals()
	defer a.Close()
	a.Ignore()
	a.mu.Lock()
	a.until = a.until.Add(waittest.HangTimeout) // the machine may be busy
	a.mu.Unlock()
	own := p.dial()
	sendLine(t, own, "hello")
	waittest.For(t, "the signal for the ignored connection is handled", func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.expected == 0
	})
	skip := func(client netip.AddrPort) bool { return client.String() == own.LocalAddr().String() }
	if c, err := a.Observe(Scope{Port: p.port, Skip: skip}); c.Arrived || c.Accepted != 0 || !c.LastByte.IsZero() || err != nil {
		t.Errorf("Observe with only an ignored connection = %+v, %v; want no arrival, no accepted connection and no last byte", c, err)
	}
	visit(t, "tcp", p.addr)
	waittest.For(t, "the next connection is reported", func() bool { return p.arrived(a) })
}

func TestArrivalsKeepTheProgramsOwnSignalSettings(t *testing.T) {
	p := start(t)
	Control(p.listener, func(fd int) { unix.IoctlSetPointerInt(fd, fioAsync, 1) })
	p.watchArrivals().Close()
	if !p.hasFlag(unix.O_ASYNC) {
		t.Error("watching and closing Arrivals cleared the O_ASYNC flag that the program had set")
	}
}
