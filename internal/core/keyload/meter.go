package keyload

import (
	"math"
	"math/bits"
	"slices"
	"time"
)

// SampleEvery is how often [Meter.Sample] must be called.
const SampleEvery = 100 * time.Millisecond

// HomesPerNode is the number of extra homes for a key whose load equals that of an average node. No
// key then puts more than an eighth of the average load on one node.
const HomesPerNode = 8

// Times are measured in samples. The values were chosen on the traces of bench/replay.
const (
	perSecond = int(time.Second / SampleEvery)

	meanTime = 30 * perSecond // time constant of a key's mean
	// While a single slow key has at least burstShare of an average node's load, its mean rises with the
	// time constant burstTime instead. This does not apply below quietLoad, where nothing queues
	// and an extra home only costs a cold start. The requests of a quick key pile up only at a cold node.
	burstTime  = perSecond
	burstShare = 0.75
	quietLoad  = 0.5 // requests in flight at an average node, over meanTime

	// A key counts as concurrent for holdFactor times as long as its requests overlapped, up to
	// maxHold.
	holdFactor = 60
	maxHold    = 240 * perSecond

	maxRecovery = 3 * perSecond  // the longest time for which a key's standing is Recovering
	startTime   = 10 * perSecond // a key's least wait before it is Presumed; covers the download of an image or a slow page
)

const (
	// A pool with many active keys gets countersPerNode extra counters per node, up to maxCounters.
	// At that size, the counters and their histories take 96 KiB.
	countersPerNode = 128
	maxCounters     = 4096
	// keepMore is how long the extra counters are kept after their last use, to cover jobs that run
	// every few minutes.
	keepMore = 600 * perSecond

	// MaxOverlaps is the maximum number of keys that [Meter.TakeOverlaps] returns. A pool with more
	// has so much traffic that each balancer detects the overlaps itself.
	MaxOverlaps = 16
)

// Meter tracks the recent load of one pool's keys. It is not safe for concurrent use. The zero
// value is ready to use.
type Meter struct {
	histories     [ways]history // parallel to the two arrays of Counters
	moreHistories []history
	used          int     // counters in use at the last sample
	unusedFor     int     // samples since a counter was last in use
	overlaps      []Tag   // keys that overlapped since TakeOverlaps
	nodeMean      float64 // mean of Pool.All over meanTime
}

// Pool describes the pool at a sample. Its loads are recent requests in flight per node of weight
// one.
type Pool struct {
	Nodes     int     // nodes that take new requests
	Busy      bool    // this balancer has a request in flight
	Own, All  float64 // load from this balancer, and from all balancers
	Balancers int     // balancers with requests for the pool, including this one
	// Durations is nil if keys need not earn their homes.
	Durations *Durations
}

// history is the recent load of the key in a counter. It is valid only while the counter's Homes is
// nonzero.
type history struct {
	mean   float32 // mean requests in flight
	hold   int16   // samples for which the key still counts as concurrent
	waited uint16  // samples with a request in flight since the last good response
	earned float32 // mean at the last good response
	proven bool    // the key has had a good response
}

// Sample updates the recent load and the number of homes of each key.
func (m *Meter) Sample(c *Counters, load Pool) {
	m.nodeMean += (load.All - m.nodeMean) / float64(meanTime)
	if m.used > 0 || load.Busy {
		if load.Durations != nil {
			load.Durations.grow(2 * countersFor(load.Nodes))
		}
		m.used = m.sample(c.fixed[:], m.histories[:], load)
		if m.used > 1 {
			m.grow(c, load.Nodes)
		}
		if more := c.more.Load(); more != nil {
			m.used += m.sample(*more, m.moreHistories, load)
		}
	}
	if m.used > 0 {
		m.unusedFor = 0
	} else if m.unusedFor++; m.unusedFor >= keepMore {
		m.Reset(c)
	}
}

// Empty reports whether no key has a recent load.
func (m *Meter) Empty() bool { return m.used == 0 }

// Skip accounts for samples that were left out because the pool had no load. The next sample updates the
// homes of keys.
func (m *Meter) Skip(c *Counters, samples int) {
	fade := math.Exp(-float64(samples) / float64(meanTime))
	m.nodeMean *= fade
	m.unusedFor += samples
	if m.Empty() {
		if m.unusedFor >= keepMore {
			m.Reset(c)
		}
		return
	}
	for _, histories := range [...][]history{m.histories[:], m.moreHistories} {
		for i := range histories {
			h := &histories[i]
			h.mean *= float32(fade)
			h.hold = int16(max(int(h.hold)-samples, 0))
		}
	}
}

func countersFor(nodes int) int {
	return min(countersPerNode<<bits.Len(uint(max(nodes, 1)-1)), maxCounters)
}

// grow allocates the extra counters, or replaces them if the pool has outgrown them.
func (m *Meter) grow(c *Counters, nodes int) {
	if want := countersFor(nodes); want > len(m.moreHistories) {
		counters := make([]Counter, want)
		m.moreHistories = make([]history, want)
		c.more.Store(&counters)
	}
}

// sample updates one array, and returns how many of its counters are in use.
func (m *Meter) sample(counters []Counter, histories []history, load Pool) (used int) {
	for i := range counters {
		w := counters[i].load()
		if w.free() {
			continue
		}
		used++
		overlaps := w.inFlight() > 1
		if !overlaps && w.homes() == 0 {
			continue
		}
		h := &histories[i]
		if w.homes() == 0 {
			*h = history{}
		}
		inFlight := float32(w.inFlight())
		within := meanTime
		if overlaps {
			h.extend(1)
			m.noteOverlap(w.tag())
			slow := load.Durations == nil || load.Durations.Has(w.tag()) || w.standing() == Presumed
			if slow && inFlight > h.mean && float64(inFlight) >= burstShare*load.All && m.nodeMean >= quietLoad {
				within = burstTime
			}
		}
		h.mean += (inFlight - h.mean) / float32(within)
		h.hold--
		homes := h.homes(load)
		if load.Durations != nil && h.updateStanding(&counters[i], w, load.Durations) >= Overdue {
			h.mean = min(h.mean, h.earned)
			homes = min(h.homes(load), max(w.homes(), 1))
		}
		setHomes(&counters[i], w.tag(), homes)
	}
	return used
}

// homes returns the number of homes that the key needs for its mean load, or 0 if it no longer counts as concurrent.
func (h *history) homes(load Pool) int {
	if h.hold <= 0 {
		return 0
	}
	if h.mean == 0 {
		return 1
	}
	byShare := 1 + HomesPerNode*float64(h.mean)/load.Own
	// In a lightly loaded pool, the load of one such home is a fraction of a request. So limit a key to one home
	// for each of its requests at peak.
	all := float64(h.mean) * float64(load.Balancers)
	peak := all + 4*math.Sqrt(all)
	return int(max(1, min(byShare, peak, maxHomes)))
}

// extend prolongs the time for which a key counts as concurrent, after its requests overlapped for
// the given number of samples.
func (h *history) extend(samples int) { h.hold = int16(min(int(h.hold)+samples*holdFactor, maxHold)) }

// setHomes stores the number of homes of a key, unless the key has been evicted.
func setHomes(counter *Counter, tag Tag, homes int) {
	for {
		old := counter.load()
		next := newWord(tag, Load{old.inFlight(), homes, old.standing()})
		if old.tag() != tag || old == next || counter.replace(old, next) {
			return
		}
	}
}

func (m *Meter) noteOverlap(tag Tag) {
	if len(m.overlaps) < MaxOverlaps && !slices.Contains(m.overlaps, tag) {
		m.overlaps = append(m.overlaps, tag)
	}
}

// TakeOverlaps returns keys whose requests overlapped at this balancer since the last call. Call it
// once a second.
func (m *Meter) TakeOverlaps() []Tag {
	tags := m.overlaps
	m.overlaps = nil
	return tags
}

// AddOverlap records that a key's requests overlapped at another balancer. With many balancers,
// each one sees only a few of a key's overlaps itself.
func (m *Meter) AddOverlap(c *Counters, tag Tag) {
	counter, load := c.Add(tag) // claims a counter for the key
	if counter == nil {
		return
	}
	defer counter.Remove(tag)
	h := m.historyOf(c, counter, tag)
	if load.Homes == 0 {
		*h = history{}
		setHomes(counter, tag, 1)
	}
	h.extend(perSecond)
	m.used++
}

func (m *Meter) historyOf(c *Counters, counter *Counter, tag Tag) *history {
	for way := range ways {
		if i := setOf(tag, len(c.fixed)) + way; counter == &c.fixed[i] {
			return &m.histories[i]
		}
	}
	more := *c.more.Load()
	i := setOf(tag, len(more))
	for counter != &more[i] {
		i++
	}
	return &m.moreHistories[i]
}

// Reset discards all recent loads and frees their memory.
func (m *Meter) Reset(c *Counters) {
	*m = Meter{}
	c.more.Store(nil)
	for i := range c.fixed {
		c.fixed[i].bits.And(^uint64(word(0).with(standingMask)))
		setHomes(&c.fixed[i], c.fixed[i].load().tag(), 0)
	}
}
