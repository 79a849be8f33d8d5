package main

import (
	"slices"
	"sync"
	"time"
)

// offline is the broker number of a device that is not connected.
const offline = 0

// tracker records the broker of each device, as the devices report it. Device d belongs to group d
// / groupSize.
type tracker struct {
	groupSize int

	mu          sync.Mutex
	brokers     []int // by device
	disconnects int
	changed     time.Time
}

func newTracker(devices, groupSize int) *tracker {
	return &tracker{groupSize: groupSize, brokers: make([]int, devices)}
}

func (t *tracker) record(device, broker int, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.brokers[device] = broker
	t.changed = now
	if broker == offline {
		t.disconnects++
	}
}

// placement is the state of the fleet at one moment.
type placement struct {
	homes       []int // the broker of each group, or offline unless all its devices are connected to one broker
	offline     int   // number of offline devices
	disconnects int   // since the start
	changed     time.Time
}

func (t *tracker) snapshot() placement {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := placement{disconnects: t.disconnects, changed: t.changed}
	for group := range slices.Chunk(t.brokers, t.groupSize) {
		home := group[0]
		for _, broker := range group {
			if broker != home {
				home = offline
			}
			if broker == offline {
				p.offline++
			}
		}
		p.homes = append(p.homes, home)
	}
	return p
}

// groupsAt returns the number of groups whose devices are all on broker. For offline, it returns
// the number of groups that are split or partly disconnected.
func (p placement) groupsAt(broker int) (n int) {
	for _, home := range p.homes {
		if home == broker {
			n++
		}
	}
	return n
}

// movedSince returns the number of groups whose broker has changed. Groups that had none do not
// count.
func (p placement) movedSince(before placement) (n int) {
	for group, home := range p.homes {
		if was := before.homes[group]; was != offline && was != home {
			n++
		}
	}
	return n
}
