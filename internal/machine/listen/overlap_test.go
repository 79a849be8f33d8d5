package listen

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
)

// port returns the port of a listener.
func port(t *testing.T, ln net.Listener) string {
	t.Helper()
	_, port, err := net.SplitHostPort(ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// reaches checks that a connection to address arrives at ln.
func reaches(t *testing.T, ln net.Listener, address string) {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ln.(interface{ SetDeadline(time.Time) error }).SetDeadline(time.Now().Add(10 * time.Second))
	accepted, err := ln.Accept()
	if err != nil {
		t.Fatalf("a connection to %s did not arrive at %s: %v", address, ln.Addr(), err)
	}
	defer accepted.Close()
	if accepted.RemoteAddr().String() != conn.LocalAddr().String() {
		t.Errorf("%s accepted a connection from %v, want %v", address, accepted.RemoteAddr(), conn.LocalAddr())
	}
}

// holdConnection keeps a connection to ln open, like a client during a reload.
func holdConnection(t *testing.T, ln net.Listener) {
	t.Helper()
	conn, err := net.Dial("tcp", "127.0.0.1:"+port(t, ln))
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(); accepted.Close() })
}

func TestAddressOverlappingOwnListenerIsOpened(t *testing.T) {
	for _, x := range []struct{ old, fresh string }{
		{":", "127.0.0.1:"},
		{"127.0.0.1:", ":"},
		{"127.0.0.1:", "[::]:"},
		{"0.0.0.0:", "localhost:"},
		{"[::]:", "127.0.0.1:"},
		{"[::1]:", ":"},
		{":", "[::1]:"},
	} {
		t.Run(fmt.Sprintf("%s and then %s", x.old, x.fresh), func(t *testing.T) {
			// Port 0 on [::1] could get a port that another process uses on 127.0.0.1.
			n := strconv.Itoa(porttest.FreePort(t))
			old := open(t, x.old+n)
			if x.old != "[::1]:" {
				holdConnection(t, old) // established connections must not prevent the bind
			}
			if _, err := Open(x.fresh + n); !errors.Is(err, syscall.EADDRINUSE) {
				t.Fatalf("Open of an overlapping address = %v, want EADDRINUSE", err)
			}
			fresh, err := OpenOverlapping(x.fresh+n, 1, []net.Listener{open(t, ":0"), old}, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer fresh.Close()
			precise := fresh
			other := old
			if strings.Contains(x.old, "1") {
				precise, other = old, fresh
			}
			reaches(t, precise, precise.Addr().String())
			reaches(t, other, "127.0.0.2:"+n)
			// A second balancer must not be able to bind the port.
			for _, a := range []string{":", "127.0.0.1:"} {
				if ln, err := Open(a + n); !errors.Is(err, syscall.EADDRINUSE) {
					t.Errorf("Open(%q) = %v, %v; want EADDRINUSE", a+n, ln, err)
				}
			}
			// After the old listener is closed, the new one gets all connections.
			old.Close()
			if other == fresh {
				reaches(t, fresh, "127.0.0.1:"+n)
			}
			reaches(t, fresh, fresh.Addr().String())
		})
	}
}

func TestOpenOverlappingErrors(t *testing.T) {
	one := open(t, "127.0.0.1:0")
	ours := open(t, ":0")
	shared := openShared(t, "127.0.0.1:0", 2) // another balancer's, with SO_REUSEPORT
	near := open(t, "127.0.0.2:"+port(t, shared))
	unix := "unix:" + socketDir(t) + "/s"
	open(t, unix)
	for _, x := range []struct {
		address string
		old     []net.Listener
		want    string
	}{
		{":" + port(t, one), []net.Listener{ours}, "address already in use by another process"}, // overlaps none of the old listeners
		{"127.0.0.1:" + port(t, one), nil, "address already in use by another process"},
		{shared.Addr().String(), []net.Listener{near}, "address already in use by another process"}, // likewise
		{unix, []net.Listener{ours}, "address already in use by another process"},
		{"203.0.113.1:" + port(t, ours), []net.Listener{ours}, "no interface of this machine has that address"},
	} {
		ln, err := OpenOverlapping(x.address, 1, x.old, nil)
		if err == nil {
			ln.Close()
		}
		if err == nil || !strings.HasPrefix(err.Error(), "listen on "+x.address) || !strings.Contains(err.Error(), x.want) {
			t.Errorf("OpenOverlapping(%q) = %v, want an error that names the address and contains %q", x.address, err, x.want)
		}
	}
}

// Clients connect continuously while the listener moves between overlapping addresses.
func TestSwitchToOverlappingAddressLosesNoConnection(t *testing.T) {
	for _, sockets := range []int{1, 4} {
		t.Run(fmt.Sprint(sockets, " sockets"), func(t *testing.T) { moveAround(t, sockets) })
	}
}

func moveAround(t *testing.T, each int) {
	ln := openShared(t, "127.0.0.1:0", each)
	n := port(t, ln)
	stop := make(chan struct{})
	made := make(chan struct{})
	faults := make(chan error, 4)
	for range cap(faults) {
		go func() { faults <- dialLoop("127.0.0.1:"+n, stop, made) }()
	}
	var servers sync.WaitGroup
	answer(&servers, ln)
	for _, address := range []string{":", "127.0.0.1:", "localhost:", "0.0.0.0:", "[::]:", "127.0.0.1:", ":"} {
		for range 4 { // also reopens the same address
			leaving := []net.Listener{ln}
			fresh, err := OpenOverlapping(address+n, each, leaving, leaving)
			if err != nil {
				t.Fatal(err)
			}
			answer(&servers, fresh)
			// Retire the old listener as the engines do: accept the queued connections, then close it.
			ln.(interface{ SetDeadline(time.Time) error }).SetDeadline(time.Now().Add(time.Millisecond))
			ln = fresh
			for range 100 {
				select {
				case <-made:
				case err := <-faults:
					t.Fatal(err)
				}
			}
		}
	}
	close(stop)
	for range cap(faults) {
		if err := <-faults; err != nil {
			t.Error(err)
		}
	}
	ln.Close()
	servers.Wait()
	if conn, err := net.Dial("tcp", "127.0.0.1:"+n); err == nil {
		conn.Close()
		t.Error("the port accepts connections after the last listener was closed")
	}
}

// answer writes a byte to each connection until Accept fails, and then closes ln.
func answer(wg *sync.WaitGroup, ln net.Listener) {
	wg.Go(func() {
		defer ln.Close()
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			io.WriteString(conn, "x")
			conn.Close()
		}
	})
}

// dialLoop connects and reads a byte repeatedly, until stop is closed.
func dialLoop(address string, stop <-chan struct{}, made chan<- struct{}) error {
	for {
		select {
		case <-stop:
			return nil
		default:
		}
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		conn.SetDeadline(time.Now().Add(20 * time.Second))
		_, err = io.ReadFull(conn, make([]byte, 1))
		conn.Close()
		if err != nil {
			return err
		}
		select {
		case made <- struct{}{}:
		case <-stop:
		}
	}
}
