package serve

import (
	"fmt"
	"path/filepath"
	"testing"

	"roost/internal/core"
	"roost/internal/machine/upgrade"
	"roost/internal/store/sqlstore"
)

// The next balancer need not wait for connections that end, whatever this one was about to do.
func TestDrainingBalancerReleasesItsDatabase(t *testing.T) {
	t.Parallel()
	node, release := echo(t, "n")
	dir := state(t)
	program := &upgrade.Options{Path: "/bin/sh", Args: []string{"-c", "exec sleep 60"}} // never ready
	lb := start(t, fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\nstate: %s\nadmin: off\n", node, dir), testOptions{Options: Options{Program: program}})
	busy := dial(t, lb.addr("web"))
	busy.ask("/slow")
	lb.await("the request is at its node", func(s core.Status) bool { return s.Pools[0].InFlight == 1 })
	upgraded := make(chan error, 1)
	go func() { _, err := lb.Upgrade(t.Context()); upgraded <- err }()
	claimed := func() bool {
		c, _, err := sqlstore.ClaimFile(t.Context(), filepath.Join(dir, "roost.db"), "another")
		if err == nil {
			c.Release()
		}
		return err == nil
	}
	if !claimed() {
		t.Error("the new process cannot have it")
	}
	ended := lb.beginShutdown()
	if err := <-upgraded; err == nil {
		t.Error("it was upgraded")
	}
	lb.awaitListenersClosed()
	if !claimed() {
		t.Error("the next balancer cannot have it")
	}
	release()
	busy.answer()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
