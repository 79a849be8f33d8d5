package docker

import (
	"maps"
	"sync"
	"time"
)

// exitMemory is how long a container is remembered after the last list that had it.
const exitMemory = 2 * listAgain

// exits finds the addresses of containers whose end an event has confirmed. The event may come before or after the list that lacks them.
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

// listed takes the addresses of the running containers by ID, and returns those of the containers that have ended.
func (e *exits) listed(running map[string]string, now time.Time) (ended []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.containers == nil {
		e.containers = map[string]listedContainer{}
	}
	inUse := map[string]bool{}
	for id, address := range running {
		e.containers[id], inUse[address] = listedContainer{address, now, e.containers[id].died}, true // the list may be older than the event
	}
	maps.DeleteFunc(e.containers, func(_ string, c listedContainer) bool { return now.Sub(c.at) > exitMemory })
	for _, c := range e.containers {
		if c.died && !inUse[c.address] {
			ended = append(ended, c.address)
		}
	}
	return ended
}
