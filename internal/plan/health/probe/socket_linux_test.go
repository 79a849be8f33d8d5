package probe

import (
	"fmt"
	"net"
	"testing"

	"roost/internal/core"
)

// MariaDB blocks a host after 100 connections that end before a login.
func TestProgramNeverGetsTheConnectionOfABareCheck(t *testing.T) {
	for name, check := range map[string]func(core.Target) bool{
		"connector": func(target core.Target) bool {
			_, results := runConnector(t, target)
			return (<-results).OK
		},
		"goroutine": func(target core.Target) bool {
			c, err := Options{}.dial(t.Context(), &target)
			return err == nil && c.Close() == nil
		},
	} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		// The kernel delays the ACK only for about 0.2 s, so a stall of this test may let a check through.
		const checks = 20
		for i := range checks {
			if !check(plainTarget(core.NodeID(fmt.Sprint(i)), ln.Addr().String(), core.HealthTCP, longTimeout)) {
				t.Fatalf("%s: a check fails", name)
			}
		}
		if got := countQueued(t, ln); got > checks/2 {
			t.Errorf("%s: the program accepts %d of %d checks, want none", name, got, checks)
		}
	}
}

// countQueued accepts the connections that wait at a listener.
func countQueued(t *testing.T, ln net.Listener) (count int) {
	last, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer last.Close()
	for ; ; count++ {
		c, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
		if c.RemoteAddr().String() == last.LocalAddr().String() {
			return count
		}
	}
}
