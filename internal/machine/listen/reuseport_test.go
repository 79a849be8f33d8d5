package listen

import (
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"
)

func openShared(t *testing.T, address string, n int) net.Listener {
	t.Helper()
	ln, err := OpenReusePort(address, n)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return ln
}

// count returns the number of sockets in ln.
func count(ln net.Listener) int { return len(sockets([]net.Listener{ln})) }

func needSharing(t *testing.T) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("the system does not spread connections over sockets")
	}
}

func TestConnectionsAreSpreadOverTheSocketsOfOneAddress(t *testing.T) {
	needSharing(t)
	for _, address := range []string{"127.0.0.1:0", ":0", "localhost:0"} {
		ln := openShared(t, address, 4)
		if count(ln) != 4 {
			t.Fatalf("OpenReusePort(%q, 4) opened %d sockets, want 4", address, count(ln))
		}
		var wg sync.WaitGroup
		arrived := make([]int, 4)
		for i, one := range ln.(interface{ Sockets() []net.Listener }).Sockets() {
			if port(t, one) != port(t, ln) {
				t.Errorf("%s has sockets at %s and %s, want one port", address, one.Addr(), ln.Addr())
			}
			wg.Go(func() {
				for conn, err := one.Accept(); err == nil; conn, err = one.Accept() {
					arrived[i]++
					io.WriteString(conn, "x")
					conn.Close()
				}
			})
		}
		for range 200 {
			conn, err := net.Dial("tcp", "127.0.0.1:"+port(t, ln))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			conn.Close()
		}
		ln.Close()
		wg.Wait()
		for _, n := range arrived {
			if n < 10 { // 50 on average
				t.Errorf("%s: 200 connections were spread as %v, want at least 10 per socket", address, arrived)
				break
			}
		}
	}
}

// A balancer that is started a second time must not take half of the first one's traffic.
func TestReusePortAddressCannotBeOpenedTwice(t *testing.T) {
	ln := openShared(t, ":0", 3)
	for _, address := range []string{":", "127.0.0.1:"} {
		for n := 1; n < 3; n++ {
			again, err := OpenReusePort(address+port(t, ln), n)
			if err == nil {
				again.Close()
			}
			if !errors.Is(err, syscall.EADDRINUSE) {
				t.Errorf("second OpenReusePort(%q, %d) = %v, want EADDRINUSE", address, n, err)
			}
		}
	}
}

func TestAddressWithoutReusePortGetsOneSocket(t *testing.T) {
	for address, n := range map[string]int{"127.0.0.1:0": 1, "localhost:0": 0, "unix:" + filepath.Join(socketDir(t), "s"): 4} {
		ln := openShared(t, address, n)
		if count(ln) != 1 {
			t.Errorf("OpenReusePort(%q, %d) opened %d sockets, want 1", address, n, count(ln))
		}
		reachable(t, ln)
	}
}

// Callers may accept from the individual sockets, so the combined listener must not accept in advance.
func TestNothingIsAcceptedBeforeAcceptIsCalled(t *testing.T) {
	needSharing(t)
	ln := openShared(t, "127.0.0.1:0", 2).(*multiListener)
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	found := make(chan net.Conn, 2)
	for _, one := range ln.Sockets() {
		go func() {
			conn, _ := one.Accept()
			found <- conn
		}()
	}
	first := <-found
	if first == nil || first.RemoteAddr().String() != conn.LocalAddr().String() {
		t.Fatalf("the individual sockets accepted %v, want the connection from %v", first, conn.LocalAddr())
	}
	first.Close()
	ln.Close()
	<-found
	if _, err := ln.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close = %v, want ErrClosed", err)
	}
}

// serveVariable is the environment variable that runs the test binary as a child that serves an
// inherited address until its stdin is closed. The child requests more sockets than it inherits.
const serveVariable = "ROOST_TEST_SERVE"

func serveMain(address string) error {
	in, err := Inherit()
	if err != nil {
		return err
	}
	ln, err := in.Open(address, 7)
	if err != nil {
		return err
	}
	if n := count(ln); n != 4 {
		return errors.New("the listener does not consist of the 4 inherited sockets")
	}
	var server sync.WaitGroup
	answer(&server, ln)
	os.Stdout.WriteString("serves")
	io.Copy(io.Discard, os.Stdin)
	ln.Close()
	server.Wait()
	return nil
}

// An upgrade hands over all sockets of an address, without refusing or resetting any connection.
func TestHandoverUnderLoadLosesNoConnection(t *testing.T) {
	needSharing(t)
	ln := openShared(t, "127.0.0.1:0", 4)
	address := ln.Addr().String()
	var server sync.WaitGroup
	answer(&server, ln)
	stop := make(chan struct{})
	made := make(chan struct{})
	faults := make(chan error, 4)
	for range cap(faults) {
		go func() { faults <- dialLoop(address, stop, made) }()
	}
	some := func() {
		t.Helper()
		for range 300 {
			select {
			case <-made:
			case err := <-faults:
				t.Fatal(err)
			}
		}
	}
	some()
	handover, err := (*Inherited)(nil).HandOver([]Socket{{address, ln}})
	if err != nil {
		t.Fatal(err)
	}
	defer handover.Close()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self)
	cmd.Env = append(os.Environ(), serveVariable+"="+address, handover.Env)
	cmd.ExtraFiles = handover.Files
	cmd.Stderr = os.Stderr
	hold, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(stdout, make([]byte, len("serves"))); err != nil {
		t.Fatal(err)
	}
	handover.Close()
	some()     // both serve
	ln.Close() // as in a handover, the child gets the queued connections
	server.Wait()
	some()
	close(stop)
	for range cap(faults) {
		if err := <-faults; err != nil {
			t.Error(err)
		}
	}
	hold.Close()
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}

// A reload keeps the sockets of an address, and with them the queued connections.
func TestAReloadKeepsEverySocketOfAnAddress(t *testing.T) {
	needSharing(t)
	ln := openShared(t, "127.0.0.1:0", 4)
	var waiting []net.Conn
	for range 40 {
		conn, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		waiting = append(waiting, conn)
	}
	leaving := []net.Listener{ln}
	fresh, err := OpenOverlapping(ln.Addr().String(), 2, leaving, leaving)
	if err != nil {
		t.Fatal(err)
	}
	if count(fresh) != 4 {
		t.Errorf("OpenOverlapping returned %d sockets, want all 4 existing ones", count(fresh))
	}
	ln.Close()
	var server sync.WaitGroup
	answer(&server, fresh)
	for _, conn := range waiting {
		conn.SetDeadline(time.Now().Add(10 * time.Second))
		if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
	}
	fresh.Close()
	server.Wait()
}
