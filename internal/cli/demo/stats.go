package demo

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Side is what was counted on one side.
type Side struct {
	Calls     int // answered or failed
	Failed    int
	Late      int           // calls that went out late: this machine was too busy
	Called    int           // functions called at least once
	Cold      int           // cold starts
	P50, P99  time.Duration // latency over the last two seconds, from when a call was due
	PerSecond []int         // cold starts in each of the last seconds, oldest first
	Kill      *Kill         // nil: not yet
	Hot       *Hot          // nil: not yet
}

// Hot is what was counted since one function became hot. That function is in no other count but Calls and Failed.
type Hot struct {
	Calls  map[int]int // by node
	Others int         // cold starts of the other functions
}

// Busiest is the share of the hot function's calls that the node with the most got.
func (h *Hot) Busiest() float64 {
	most, all := 0, 0
	for _, n := range h.Calls {
		most, all = max(most, n), all+n
	}
	return share(most, all)
}

// coldAfterKill returns the cold starts from the kill until a function became hot.
func (s *Side) coldAfterKill() int {
	if s.Hot != nil {
		return s.Cold - s.Kill.Cold - s.Hot.Others
	}
	return s.Cold - s.Kill.Cold
}

// PerFunction is cold starts per function called: 1 is the least there can be.
func (s *Side) PerFunction() float64 { return share(s.Cold, s.Called) }

// Kill is what was counted before a node died, and afterwards until a function became hot.
type Kill struct {
	At       time.Duration
	Cold     int // cold starts until then
	Called   int // functions called until then
	P50, P99 time.Duration
	Homes    int // functions whose last call went to the dead node
	Back     int // of those, functions called again
	Restarts int // cold starts of those
	Moved    int // functions of living nodes that were called on another node since
	Again    int // cold starts of functions of living nodes
	First    int // cold starts of functions that were never called before
}

// PerFunction is cold starts per function called, until the kill.
func (k *Kill) PerFunction() float64 { return share(k.Cold, k.Called) }

// asKill is what a kill at this moment would start from.
func (s *Side) asKill() *Kill { return &Kill{Cold: s.Cold, Called: s.Called, P50: s.P50, P99: s.P99} }

func share(n, of int) float64 {
	if of == 0 {
		return 0
	}
	return float64(n) / float64(of)
}

// stats are what is counted on one side. Nodes and clients write them, the view reads them.
type stats struct {
	mu     sync.Mutex // guards what follows
	side   Side
	fns    []function
	recent []answer // of the last window, oldest first
	dead   int      // node; -1: none
	start  time.Time
	second int              // that was counted in last
	colds  [lastSeconds]int // cold starts by second, modulo lastSeconds
}

// lastSeconds is how far back cold starts are kept by the second.
const lastSeconds = 24

// function is what is known of one function.
type function struct {
	last  int  // node of the last call; -1: never called
	home  int  // last, when a node died; -1: never called until then
	since bool // called since
	moved bool // since, to another node although its home lives
}

type answer struct{ at, took time.Duration }

// window is what latencies are shown of: long enough to hold some calls, short enough to show a change.
const window = 2 * time.Second

func newStats(functions int) *stats {
	l := &stats{fns: make([]function, functions), dead: -1, start: time.Now()}
	for i := range l.fns {
		l.fns[i] = function{last: -1, home: -1}
	}
	return l
}

// begin sets the time that all others are counted from.
func (l *stats) begin(start time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.start = start
}

// countCall counts a call where it arrives.
func (l *stats) countCall(fn, node int, cold bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if fn == hotFunction {
		if l.side.Hot == nil {
			l.side.Hot = &Hot{Calls: map[int]int{}}
		}
		l.side.Hot.Calls[node]++
		return
	}
	if fn < 0 || fn >= len(l.fns) {
		return // not of this load: nodes take calls from anyone on this host
	}
	f := &l.fns[fn]
	if f.last < 0 {
		l.side.Called++
	}
	f.last = node
	if cold {
		l.side.Cold++
		l.advance(time.Since(l.start))
		l.colds[l.second%lastSeconds]++
	}
	switch {
	case l.side.Hot != nil && cold:
		l.side.Hot.Others++
	case l.side.Hot == nil && l.dead >= 0:
		l.side.Kill.count(f, l.dead, cold)
	}
}

// advance goes on to the current second.
func (l *stats) advance(now time.Duration) {
	second := int(now / time.Second)
	for s := max(l.second+1, second-lastSeconds+1); s <= second; s++ {
		l.colds[s%lastSeconds] = 0
	}
	l.second = max(l.second, second)
}

// count counts a call after a node died, by what became of the function's home.
func (k *Kill) count(f *function, dead int, cold bool) {
	n := 0
	if cold {
		n = 1
	}
	switch {
	case f.home < 0:
		k.First += n
	case f.home == dead:
		k.Restarts += n
		if !f.since {
			k.Back++
		}
	default:
		k.Again += n
		if f.last != f.home && !f.moved {
			f.moved = true
			k.Moved++
		}
	}
	f.since = true
}

// countAnswer counts a call where it came from.
func (l *stats) countAnswer(fn int, at, took time.Duration, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.side.Calls++
	if !ok {
		l.side.Failed++
		return
	}
	if fn != hotFunction {
		l.recent = append(l.recent, answer{at, took})
		l.dropOld(at)
	}
}

// countLate counts a call that went out late.
func (l *stats) countLate() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.side.Late++
}

// dropOld drops answers that are older than the window.
func (l *stats) dropOld(now time.Duration) {
	i := 0
	for i < len(l.recent) && l.recent[i].at < now-window {
		i++
	}
	l.recent = slices.Delete(l.recent, 0, i)
}

// kill begins to count what follows a node's death.
func (l *stats) kill(node int, at time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.side.P50, l.side.P99 = l.quantiles(at)
	k := l.side.asKill()
	k.At = at
	l.dead = node
	for i := range l.fns {
		f := &l.fns[i]
		f.home = f.last
		if f.home == node {
			k.Homes++
		}
	}
	l.side.Kill = k
}

// snapshot returns what has been counted.
func (l *stats) snapshot(now time.Duration) Side {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.side
	s.P50, s.P99 = l.quantiles(now)
	l.advance(now)
	s.PerSecond = nil
	for i := max(0, l.second-lastSeconds+1); i < l.second; i++ { // without the one that is not over
		s.PerSecond = append(s.PerSecond, l.colds[i%lastSeconds])
	}
	if s.Kill != nil {
		k := *s.Kill
		s.Kill = &k
	}
	if s.Hot != nil {
		s.Hot = &Hot{maps.Clone(s.Hot.Calls), s.Hot.Others}
	}
	return s
}

func (l *stats) quantiles(now time.Duration) (p50, p99 time.Duration) {
	l.dropOld(now)
	if len(l.recent) == 0 {
		return 0, 0
	}
	took := make([]time.Duration, len(l.recent))
	for i, a := range l.recent {
		took[i] = a.took
	}
	slices.Sort(took)
	return took[(len(took)-1)/2], took[(len(took)-1)*99/100]
}
