package deploy

import (
	"context"
	"maps"
	"net/netip"
	"sync"
	"time"

	"roost/internal/core"
)

// lookupTimeout is how long a file waits for the addresses of its host names.
const lookupTimeout = 2 * time.Second

// namesHaveChanged reports whether other names are unresolved than in the wanted file. It looks before each
// reload, and regularly, because others may reload the program too.
func (t *target) namesHaveChanged(ctx context.Context) bool {
	mayReload := t.wanted != t.applied && t.status.Problem == ""
	if !mayReload && time.Since(t.resolvedAt) < auditEvery {
		return false
	}
	return !maps.Equal(t.findUnresolved(ctx), t.machine.Unresolved)
}

// findUnresolved returns [render.Machine.Unresolved] for the nodes that are not down.
func (t *target) findUnresolved(ctx context.Context) map[string]netip.Addr {
	t.resolvedAt = time.Now()
	if t.name != core.HAProxy || t.o.Unresolved == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var lookups sync.WaitGroup
	var mu sync.Mutex // guards unresolved
	unresolved := map[string]netip.Addr{}
	for host := range hostNames(t.pools) {
		lookups.Go(func() {
			last := t.o.Unresolved(ctx, host, lookupTimeout)
			mu.Lock()
			defer mu.Unlock()
			if last.IsValid() {
				unresolved[host] = last
			}
		})
	}
	lookups.Wait()
	return unresolved
}

func hostNames(pools []core.Pool) map[string]bool {
	names := map[string]bool{}
	for i := range pools {
		for _, n := range pools[i].Intent.Nodes {
			if host, _ := core.SplitHostName(n.Addr); host != "" && core.AdminStateOf(n.Holds) != core.AdminDown {
				names[host] = true
			}
		}
	}
	return names
}
