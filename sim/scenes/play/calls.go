package play

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"

	"roost/sim/scenes/scene"
)

const (
	// callsFrom leaves the balancers time to start.
	callsFrom = 5.0
	// sessionLength is the time after which a new user takes the place of a session's user.
	sessionLength = 150
	meanTurns     = 6
	turnBytes     = 2 << 10
	noKey         = -1
	// maxFloodRate bounds the cost of a scene.
	maxFloodRate = 150
)

// call is one wish of a user. All its random numbers are drawn beforehand, so that they do not depend on
// the balancer.
type call struct {
	at, work float64
	patience float64
	key      int
	turn     int // of a conversation, from 0
	dice     uint64
	isTurn   bool
	post     bool
	beacon   bool    // the client closes after sending
	fresh    bool    // the key is new to all nodes
	broken   bool    // fails on every node
	downtime float64 // if positive, the call crashes its process for that long

	link *link // the WebSocket that the call opens, or nil

	next    *call // the following turn of its conversation
	follows bool  // it is the next of another call

	began          float64 // at, unless the previous turn has ended late or early
	ended          bool
	tries, runs    int
	lackedCapacity bool // see noteLoss
	succeeded      bool
	took           float64
}

// counts reports whether the call is measured. Those that no balancer could save are not.
func (c *call) counts() bool {
	return c.at >= scene.CountsFrom && c.link == nil && !c.broken && c.downtime == 0 && c.work < c.patience
}

// traffic draws the calls of a scene.
type traffic struct {
	*scene.Scene
	rnd        *rand.Rand
	popularity []float64 // cumulative, by key
	work       []float64 // mean, by key
	keys       int       // the first unused key
	calls      []call
}

func drawCalls(s *scene.Scene, seed uint64) []call {
	t := &traffic{Scene: s, rnd: rand.New(rand.NewPCG(s.ID, seed))}
	t.drawKeys()
	t.addUsual(callsFrom, scene.End, s.Rate())
	for _, e := range s.Events {
		// Each event has its own numbers, so that removing one leaves the others unchanged.
		t.rnd = rand.New(rand.NewPCG(s.ID+uint64(e.At)<<32, seed))
		t.keys = int(e.At) << 24
		switch e.Action {
		case scene.Burst:
			t.addUsual(e.At, e.At+e.For, s.Rate()*(e.Size-1))
		case scene.Grow:
			t.addUsual(e.At, scene.End, s.Rate()*(e.Size-1))
		case scene.Flood:
			t.addFlood(e)
		case scene.Poison:
			for i := range int(e.Size) {
				key := t.drawKey()
				t.add(call{at: e.At + 20*float64(i), key: key, work: t.work[key], downtime: e.For})
			}
		}
	}
	slices.SortStableFunc(t.calls, func(a, b call) int { return cmp.Compare(a.at, b.at) })
	linkTurns(t.calls)
	return t.calls
}

// linkTurns sets next and follows. The calls of a flood may use the key of a conversation, but are no turns of it.
func linkTurns(calls []call) {
	last := map[int]*call{}
	for i := range calls {
		if c := &calls[i]; c.isTurn {
			if previous := last[c.key]; previous != nil {
				previous.next = c
				c.follows = true
			}
			last[c.key] = c
		}
	}
}

func (t *traffic) drawKeys() {
	t.keys = max(t.Keys, 1)
	var total, totalWork float64
	for key := range t.keys {
		share := math.Pow(float64(key+1), -t.Zipf)
		work := math.Exp(t.Unequal * t.rnd.NormFloat64())
		total += share
		totalWork += share * work
		t.popularity = append(t.popularity, total)
		t.work = append(t.work, work)
	}
	for key := range t.work {
		t.popularity[key] /= total
		t.work[key] *= t.Service * total / totalWork
	}
}

func (t *traffic) drawKey() int {
	key, _ := slices.BinarySearch(t.popularity, t.rnd.Float64())
	return min(key, len(t.popularity)-1)
}

// arrivals calls add at the times of a Poisson process.
func (t *traffic) arrivals(from, to, rate float64, add func(at float64)) {
	for at := from + t.rnd.ExpFloat64()/rate; at < min(to, scene.End); at += t.rnd.ExpFloat64() / rate {
		add(at)
	}
}

func (t *traffic) addUsual(from, to, rate float64) {
	if t.Kind != scene.Conversations {
		t.arrivals(from, to, rate, func(at float64) {
			key := t.drawKey()
			t.add(call{at: at, key: key, work: t.work[key]})
		})
		return
	}
	if from == callsFrom {
		from = -scene.End // some conversations are under way at the start
	}
	t.arrivals(from, to, rate/meanTurns, func(at float64) {
		t.keys++
		for turn := range 1 + t.rnd.IntN(2*meanTurns-1) {
			t.add(call{at: at, key: t.keys, turn: turn, isTurn: true, work: t.Service})
			at += 3*t.Service + (2+t.Service)*t.rnd.ExpFloat64()
		}
	})
}

func (t *traffic) addFlood(e scene.Event) {
	c := call{key: t.keys, work: t.Service, fresh: true, broken: e.Variant == scene.BrokenKey}
	switch e.Variant {
	case scene.KnownKey:
		c = call{work: t.work[0]}
	case scene.SlowKey:
		c.work = t.Patience / 2
	}
	t.arrivals(e.At, e.At+e.For, min(e.Size*float64(t.Workers)/c.work, maxFloodRate), func(at float64) {
		c.at = at
		t.add(c)
	})
}

// userAt returns the key of the user who has the place of a key at a time. Rooms and tenants outlast a scene.
func userAt(s *scene.Scene, key int, at float64) int {
	if s.HasOwners() {
		return key
	}
	phase := float64(mix(uint64(key)) % sessionLength)
	return key + int((at+phase)/sessionLength)<<20
}

// add draws the remaining properties of a call.
func (t *traffic) add(c call) {
	switch {
	case t.HasSessions():
		c.key = userAt(t.Scene, c.key, c.at)
	case t.Keys == 0 && t.Kind != scene.Conversations:
		c.key = noKey
	}
	c.work *= math.Exp(t.Noise*t.rnd.NormFloat64() - t.Noise*t.Noise/2)
	c.dice = t.rnd.Uint64()
	c.beacon = c.chance(forBeacon) < t.Beacons
	c.post = c.beacon || c.chance(forMethod) < t.Posts
	c.patience = t.Patience
	if c.chance(forTemper) < t.Impatient && !c.beacon {
		c.patience *= 0.5 * math.Pow(0.06, c.chance(forPatience))
	}
	if c.at >= callsFrom && c.at < scene.End {
		t.calls = append(t.calls, c)
	}
}

// These values select a call's random numbers.
const (
	forBeacon = iota + 1
	forMethod
	forTemper
	forPatience
	forBalancer
	forPause
	forFailure // plus the node's number
)

// chance returns a number from 0 to 1 that depends only on the call, its tries so far, and the purpose.
func (c *call) chance(purpose int) float64 {
	return float64(mix(c.dice+uint64(c.tries)<<32+uint64(purpose))>>11) / (1 << 53)
}
