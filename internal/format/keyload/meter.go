package keyload

import (
	"math"
	"math/bits"
	"slices"
	"sync/atomic"
	"time"

	"roost"
)

// SampleEvery is how often [Meter.Sample] must be called.
const SampleEvery = 100 * time.Millisecond

// HomesPerNode is the number of further homes for a key that has as much load as a mean node. Then no key puts more than an eighth of
// the mean on one node.
const HomesPerNode = 8

// Times are in samples. docs/LOAD.md has the reasons for the values.
const (
	perSecond = int(time.Second / SampleEvery)

	meanTime = 30 * perSecond // time constant of a key's mean
	// The mean of a key rises within burstTime instead, while the key alone has burstShare of a mean node's load. That is not done in a
	// quiet pool, where nothing queues and a further home only costs a cold start.
	burstTime  = perSecond
	burstShare = 0.75
	quietLoad  = 0.5 // requests in flight at a mean node, over meanTime

	// A key counts as concurrent for holdFactor times as long as its requests overlapped, and for maxHold at most.
	holdFactor = 60
	maxHold    = 240 * perSecond
)

const (
	// A pool with many active keys gets countersPerNode for each node, up to maxCounters. With their histories those take 64 KiB.
	countersPerNode = 128
	maxCounters     = 4096
	// keepMore is how long these outlast their use, for jobs that come every few minutes.
	keepMore = 600 * perSecond

	// MaxOverlaps is how many keys [Meter.TakeOverlaps] returns at most. A pool with more has so much traffic that each balancer sees
	// them by itself.
	MaxOverlaps = 16
)

// Meter keeps the recent loads of one pool's keys. It is for one goroutine. The zero value is ready for use.
type Meter struct {
	histories, moreHistories []history // of Keys and MoreKeys
	used                     int       // counters, in the last sample
	unusedFor                int       // samples
	overlaps                 []Tag     // since TakeOverlaps
	nodeMean                 float64   // Pool.All, over meanTime
}

// Pool is the recent load of a pool, in requests in flight at a node of weight one.
type Pool struct {
	Own, All  float64 // from this balancer, and from all
	Balancers int     // that have requests for the pool, this one included
}

// history belongs to the key in a counter while the counter's Homes is not zero.
type history struct {
	mean float32 // requests in flight
	hold int32   // samples for which the key still counts as concurrent
}

// Sample updates the recent loads of the keys, and their homes.
func (m *Meter) Sample(p *roost.PoolView, load Pool) {
	live := p.Live
	m.nodeMean += (load.All - m.nodeMean) / float64(meanTime)
	if m.used > 0 || live.InFlight.Load() > 0 {
		m.start(live)
		m.used = m.sample(live.Keys[:], m.histories, load)
		if m.used > 1 {
			m.grow(p)
		}
		if more := live.MoreKeys.Load(); more != nil {
			m.used += m.sample(*more, m.moreHistories, load)
		}
	}
	if m.used > 0 {
		m.unusedFor = 0
	} else if m.unusedFor++; m.unusedFor == keepMore {
		m.Reset(live)
	}
}

func (m *Meter) start(p *roost.PoolLive) {
	if m.histories == nil {
		m.histories = make([]history, len(p.Keys))
	}
}

// grow adds MoreKeys, or replaces them if the pool has outgrown them.
func (m *Meter) grow(p *roost.PoolView) {
	if want := min(countersPerNode<<bits.Len(uint(max(p.Takers, 1)-1)), maxCounters); want > len(m.moreHistories) {
		counters := make([]atomic.Uint64, want)
		m.moreHistories = make([]history, want)
		p.Live.MoreKeys.Store(&counters)
	}
}

// sample updates one array, and returns how many of its counters are in use.
func (m *Meter) sample(counters []atomic.Uint64, histories []history, load Pool) (used int) {
	for i := range counters {
		w := word(counters[i].Load())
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
		inFlight, within := float32(w.inFlight()), meanTime
		if overlaps {
			h.extend(1)
			m.noteOverlap(w.tag())
			if inFlight > h.mean && float64(inFlight) >= burstShare*load.All && m.nodeMean >= quietLoad {
				within = burstTime
			}
		}
		h.mean += (inFlight - h.mean) / float32(within)
		h.hold--
		setHomes(&counters[i], w.tag(), h.homes(load))
	}
	return used
}

// homes returns the value for [Load.Homes].
func (h *history) homes(load Pool) int {
	if h.hold <= 0 {
		return 0
	}
	if h.mean == 0 {
		return 1
	}
	byShare := 1 + HomesPerNode*float64(h.mean)/load.Own
	// In a pool with little load that share is a fraction of a request. So a key gets no more homes than it needs to have one for each
	// of its requests at a peak.
	all := float64(h.mean) * float64(load.Balancers)
	peak := all + 4*math.Sqrt(all)
	return int(max(1, min(byShare, peak, maxHomes)))
}

// extend prolongs the time for which a key counts as concurrent, after its requests overlapped for so many samples.
func (h *history) extend(samples int) { h.hold = int32(min(int(h.hold)+samples*holdFactor, maxHold)) }

// setHomes writes the homes of a key, unless it was evicted since.
func setHomes(counter *atomic.Uint64, tag Tag, homes int) {
	for {
		old := word(counter.Load())
		next := newWord(tag, Load{old.inFlight(), homes})
		if old.tag() != tag || old == next || counter.CompareAndSwap(uint64(old), uint64(next)) {
			return
		}
	}
}

func (m *Meter) noteOverlap(tag Tag) {
	if len(m.overlaps) < MaxOverlaps && !slices.Contains(m.overlaps, tag) {
		m.overlaps = append(m.overlaps, tag)
	}
}

// TakeOverlaps returns keys whose requests overlapped at this balancer since the last call. Call it once a second.
func (m *Meter) TakeOverlaps() []Tag {
	tags := m.overlaps
	m.overlaps = nil
	return tags
}

// AddOverlap records that the requests of a key overlapped at another balancer. Among many balancers, each sees few of a key's
// overlaps by itself.
func (m *Meter) AddOverlap(p *roost.PoolLive, tag Tag) {
	m.start(p)
	counter, load := Add(p, roost.KeyHash(tag)) // takes a counter
	if counter == nil {
		return
	}
	defer Remove(counter, roost.KeyHash(tag))
	h := m.historyOf(p, counter, tag)
	if load.Homes == 0 {
		*h = history{}
		setHomes(counter, tag, 1)
	}
	h.extend(perSecond)
	m.used++
}

func (m *Meter) historyOf(p *roost.PoolLive, counter *atomic.Uint64, tag Tag) *history {
	for way := range ways {
		if i := setOf(tag, len(p.Keys)) + way; counter == &p.Keys[i] {
			return &m.histories[i]
		}
	}
	more := *p.MoreKeys.Load()
	i := setOf(tag, len(more))
	for counter != &more[i] {
		i++
	}
	return &m.moreHistories[i]
}

// Reset forgets all recent loads, and frees their memory.
func (m *Meter) Reset(p *roost.PoolLive) {
	*m = Meter{}
	p.MoreKeys.Store(nil)
	for i := range p.Keys {
		setHomes(&p.Keys[i], word(p.Keys[i].Load()).tag(), 0)
	}
}
