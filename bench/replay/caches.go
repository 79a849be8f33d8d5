package main

import (
	"io"
	"slices"
)

const (
	workersPerCache = 4
	originSlower    = 10 // a miss waits for the origin, which takes this many times as long as a worker
)

// readKeys reads a .keys trace. Its order is real, and the times are drawn: a Poisson process over 20 minutes.
func readKeys(r io.Reader, o *options) (*scene, error) {
	sc := &scene{nodes: 16, warmUp: 240, length: 1200, missName: "misses"}
	err := readLines(r, 1, func(fields []string) error {
		key, err := parseNumbers(fields, maxID)
		if err == nil {
			sc.arrivals = append(sc.arrivals, arrival{key: key[0]})
			sc.keys = max(sc.keys, key[0]+1)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	rnd, at, gap := traceRand(), 0.0, sc.length/float64(len(sc.arrivals))
	for i := range sc.arrivals {
		at += rnd.ExpFloat64() * gap
		sc.arrivals[i].at = at
	}
	busy, objects := o.number("busy", 0.6, 0.01, 1), int(o.number("mem", 0.25, 0.001, 100)*float64(sc.keys))
	sc.newModel = func(p *player) model { return newCaches(p, objects, busy*gap*float64(workersPerCache*p.nodes)) }
	return sc, nil
}

// caches are nodes with an LRU cache and a few workers. The delay of a request is its whole time.
type caches struct {
	*player
	work    float64 // seconds of a worker for each request
	objects []*lru
	freeAt  [][workersPerCache]float64
}

func newCaches(p *player, objects int, work float64) *caches {
	c := &caches{player: p, work: work, freeAt: make([][workersPerCache]float64, p.nodes)}
	for range p.nodes {
		c.objects = append(c.objects, newLRU(objects/p.nodes))
	}
	return c
}

func (c *caches) start(r *request) {
	workers := c.freeAt[r.node][:]
	next := &workers[slices.Index(workers, slices.Min(workers))]
	*next = max(*next, c.now) + c.work
	miss := 1
	if c.objects[r.node].has(r.key) {
		miss = 0
	}
	c.objects[r.node].use(r.key)
	c.countMisses(r, miss, 1)
	c.events.push(*next+float64(miss)*originSlower*c.work, func() { c.finish(r, c.now-r.at) })
}

// lru is a set that evicts the member that was least recently used.
type lru struct {
	capacity int
	places   map[int]int32
	entries  []lruEntry // a ring; entries[0] is its head, and the next one is the most recent
}

type lruEntry struct {
	id         int
	prev, next int32
}

func newLRU(capacity int) *lru {
	return &lru{capacity: max(capacity, 1), places: map[int]int32{}, entries: make([]lruEntry, 1)}
}

func (l *lru) has(id int) bool { return l.places[id] != 0 }

func (l *lru) use(id int) {
	at := l.places[id]
	switch {
	case at != 0:
	case len(l.places) < l.capacity:
		at = int32(len(l.entries))
		l.entries = append(l.entries, lruEntry{id, at, at})
		l.places[id] = at
	default:
		at = l.entries[0].prev
		delete(l.places, l.entries[at].id)
		l.entries[at].id, l.places[id] = id, at
	}
	e := l.entries
	e[e[at].prev].next, e[e[at].next].prev = e[at].next, e[at].prev
	e[at].prev, e[at].next = 0, e[0].next
	e[e[0].next].prev, e[0].next = at, at
}
