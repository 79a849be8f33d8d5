package supervisor

import (
	"io"
	"net"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
)

// One reload forwards a waiting client to the service's new address, and the next one moves the service back.
func TestForwardFallsBackToTheClientsDestination(t *testing.T) {
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	ln.SetDeadline(time.Now().Add(patience))
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	waiting, err := ln.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	var f forwards
	f.run(&forward{to: porttest.Free(t), ends: [2]*net.TCPConn{waiting}})
	defer f.running.Wait()

	program, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	io.WriteString(program, "hello")
	program.Close()
	if got, err := io.ReadAll(client); string(got) != "hello" {
		t.Errorf("the forwarded client read %q, %v; want \"hello\"", got, err)
	}
	client.Close()
}
