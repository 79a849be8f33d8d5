package services

import (
	"context"
	"errors"
	"os"
	"sync"

	"roost/internal/services/supervisor"
	"roost/internal/services/supervisor/protocol"
)

// EndAbandoned stops the services that a killed balancer has left in the state directory dir. With orphans, it also stops
// the programs of a killed supervisor. It leaves alone a supervisor that has its own unit, or a running balancer.
func EndAbandoned(dir string, orphans bool) error {
	s := new(Services)
	s.use(dir, "")
	defer s.unclaim()
	for { // the supervisor keeps the programs' timeouts, so wait for as long as it responds
		c, err := protocol.Dial(s.socket)
		if errors.Is(err, protocol.ErrNotRunning) {
			break
		} else if err != nil || !c.WithBalancer || s.claim() != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		var forwarding sync.WaitGroup
		forwarding.Go(func() { KeepForwarding(ctx, s.socket) })
		if c.End(ctx, 0) == nil {
			awaitUnlocked(ctx, s.dir)
		}
		cancel()
		forwarding.Wait()
	}
	if _, err := os.Stat(s.socket); err != nil || !orphans { // only a killed supervisor leaves its socket behind
		return nil
	}
	ended, end := context.WithCancel(context.Background())
	end()
	return supervisor.Run(ended, supervisor.Options{Socket: s.socket, State: s.dir})
}
