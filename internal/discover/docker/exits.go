package docker

import (
	"maps"
	"sync"
	"time"
)

// exitMemory is how long a container is remembered after the last listing that included it.
const exitMemory = 2 * listAgain

// exits tracks the addresses of containers whose exit was confirmed by an event. The event may
// arrive before or after the first listing without the container.
type exits struct {
	mu         sync.Mutex
	containers map[string]listedContainer // by ID
}

type listedContainer struct {
	address string
	at      time.Time
	died    bool
}

func (e *exits) died(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if c, ok := e.containers[id]; ok {
		c.died = true
		e.containers[id] = c
	}
}

// listed records the addresses of the running containers, keyed by ID, and returns the addresses of
// containers that have exited.
func (e *exits) listed(running map[string]string, now time.Time) (ended []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.containers == nil {
		e.containers = map[string]listedContainer{}
	}
	inUse := map[string]bool{}
	for id, address := range running {
		// Keep died, because the listing may predate the event.
		e.containers[id], inUse[address] = listedContainer{address, now, e.containers[id].died}, true
	}
	maps.DeleteFunc(e.containers, func(_ string, c listedContainer) bool { return now.Sub(c.at) > exitMemory })
	for _, c := range e.containers {
		if c.died && !inUse[c.address] {
			ended = append(ended, c.address)
		}
	}
	return ended
}
