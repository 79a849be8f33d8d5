package services

import (
	"net"
	"syscall"
	"testing"
	"time"

	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/budgettest"
)

// A client that connects while the process is out of descriptors is accepted later.
func TestListenerSurvivesDescriptorExhaustion(t *testing.T) {
	if budgettest.Delegate(t) { // the limit of open files applies to the whole process
		return
	}
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	file, err := socket.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	ln, err := newListener([]protocol.Listener{{Address: socket.Addr().String(), File: file}}, func(c net.Conn) { c.Close() })
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	client, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(client)
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	none := limit
	none.Cur = 2 // poll fails if the limit is below the number of descriptors that it polls
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &none); err != nil {
		t.Fatal(err)
	}
	at := socket.Addr().(*net.TCPAddr)
	err = syscall.Connect(client, &syscall.SockaddrInet4{Port: at.Port, Addr: [4]byte{127, 0, 0, 1}})
	accepted := make(chan error, 1)
	go func() {
		c, err := ln.Accept()
		if err == nil {
			c.Close()
		}
		accepted <- err
	}()
	time.Sleep(20 * time.Millisecond) // lets Accept fail; a stall here cannot fail the test
	syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)
	if err != nil {
		t.Fatal(err)
	}
	if err := <-accepted; err != nil {
		t.Errorf("Accept after the descriptor limit was restored: %v", err)
	}
}
