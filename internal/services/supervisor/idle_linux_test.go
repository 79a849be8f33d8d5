package supervisor

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func TestShortConnectionsKeepAServiceRunning(t *testing.T) {
	t.Parallel()
	const stop = time.Second
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	h := newHost(t)
	h.apply(core.Service{Command: goServer(), Stop: stop})
	address := h.address()
	pace := time.NewTicker(stop / 4)
	defer pace.Stop()
	allowed := 1
	previous := time.Now()
	for n := range 20 {
		if n == 10 {
			if err := h.Upgrade(t.Context(), path); err != nil {
				t.Fatal(err)
			}
		}
		<-pace.C
		began := time.Now()
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		err = requestOn(c, false)
		c.Close() // before the program does, which leaves no TIME_WAIT entry on its side
		if err != nil {
			t.Fatal(err)
		}
		if time.Since(previous) >= stop { // the machine stalled, so a stop was correct
			allowed++
		}
		previous = began
	}
	if s := h.untilState("stopped"); s.Starts > allowed {
		t.Errorf("the program was started %d times, want at most %d", s.Starts, allowed)
	}
}

// selfCaller serves the port in its argument, and connects to it three times a second.
const selfCaller = `
import socket, sys, threading, time
address = ("127.0.0.1", int(sys.argv[1]))
server = socket.create_server(address)
def serve():
    while True: server.accept()[0].close()
threading.Thread(target=serve, daemon=True).start()
while True:
    with socket.create_connection(address) as c: c.recv(1)
    open("called", "w").close()
    time.sleep(0.3)`

func TestProgramThatCallsItselfIsStopped(t *testing.T) {
	t.Parallel()
	port := porttest.FreePort(t)
	dir := t.TempDir()
	service := core.Service{Command: command(t, "python3", "-c", selfCaller, fmt.Sprint(port)), Dir: dir, Port: uint16(port)}
	h := newHost(t)
	h.apply(service)
	if err := h.Wake(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	waittest.For(t, "the program has reached itself", func() bool {
		_, err := os.Stat(filepath.Join(dir, "called"))
		return err == nil
	})
	service.Stop = 2 * time.Second
	h.apply(service)
	h.untilLogged("shop: idle for")
}

// lateCaller serves the port in its argument, and connects to it once more after SIGTERM.
const lateCaller = `
import signal, socket, sys
address = ("127.0.0.1", int(sys.argv[1]))
def stop(*_):
    try:
        socket.create_connection(address, timeout=1).recv(1)
    except OSError as e:
        open("result", "w").write(type(e).__name__)
    sys.exit()
signal.signal(signal.SIGTERM, stop)
server = socket.create_server(address)
while True: server.accept()[0].close()`

func TestHealthCheckDuringAStopDoesNotRestartTheService(t *testing.T) {
	t.Parallel()
	port := porttest.FreePort(t)
	dir := t.TempDir()
	h := newHost(t)
	h.apply(core.Service{Command: command(t, "python3", "-c", lateCaller, fmt.Sprint(port)), Dir: dir, Port: uint16(port), Stop: time.Second})
	if err := h.Wake(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	var result []byte
	waittest.For(t, "the program has connected to itself after SIGTERM", func() bool {
		result, _ = os.ReadFile(filepath.Join(dir, "result"))
		return len(result) > 0
	})
	if s := h.untilState("stopped"); s.Starts != 1 {
		t.Errorf("the program was started %d times, want 1", s.Starts)
	}
	if got, want := string(result), "ConnectionResetError"; got != want {
		t.Errorf("the program's connection to itself ended with %s, want %s", got, want)
	}
}
