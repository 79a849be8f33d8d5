package demo

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Side holds the statistics of one side.
type Side struct {
	Calls     int // completed or failed calls
	Failed    int
	Late      int           // calls sent late because the machine was too busy
	Called    int           // functions called at least once
	Cold      int           // cold starts
	P50, P99  time.Duration // latency over the last two seconds, from the scheduled time
	PerSecond []int         // cold starts in each of the last seconds, oldest first
	Kill      *Kill         // nil before the kill
	Hot       *Hot          // nil before the hot function starts
}

// Hot holds the statistics since the hot function started. Apart from these, the hot function is
// counted only in Side.Calls and Side.Failed.
type Hot struct {
	Calls  map[int]int // calls of the hot function, by node
	Others int         // cold starts of the other functions
}

// Busiest returns the busiest node's share of the hot function's calls.
func (h *Hot) Busiest() float64 {
	most := 0
	all := 0
	for _, n := range h.Calls {
		most = max(most, n)
		all = all + n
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

// PerFunction returns the number of cold starts per function called. The minimum is 1.
func (s *Side) PerFunction() float64 { return share(s.Cold, s.Called) }

// Kill holds the statistics up to a node's death, and from then until the hot function starts.
type Kill struct {
	At       time.Duration
	Cold     int // cold starts before the kill
	Called   int // functions called before the kill
	P50, P99 time.Duration
	Homes    int // functions whose last call went to the dead node
	Back     int // of Homes, the functions that were called again
	Restarts int // cold starts of those functions
	Moved    int // functions of surviving nodes later called on another node
	Again    int // cold starts of functions of surviving nodes
	First    int // cold starts of functions that were never called before
}

// PerFunction returns the number of cold starts per function called, before the kill.
func (k *Kill) PerFunction() float64 { return share(k.Cold, k.Called) }

// asKill returns the initial statistics for a kill at this moment.
func (s *Side) asKill() *Kill { return &Kill{Cold: s.Cold, Called: s.Called, P50: s.P50, P99: s.P99} }

func share(n, of int) float64 {
	if of == 0 {
		return 0
	}
	return float64(n) / float64(of)
}

// stats collects the statistics of one side. Nodes and clients write them, and the view reads them.
type stats struct {
	mu     sync.Mutex // guards the fields below
	side   Side
	fns    []function
	recent []answer // responses within the window, oldest first
	dead   int      // index of the killed node, or -1
	start  time.Time
	second int              // most recent second in colds
	colds  [lastSeconds]int // cold starts by second, modulo lastSeconds
}

// lastSeconds is the number of seconds for which cold starts are kept per second.
const lastSeconds = 24

// function holds the state of one function.
type function struct {
	last  int  // node of the last call; -1 if never called
	home  int  // value of last at the kill
	since bool // called since the kill
	moved bool // called on another node since the kill, although its home survived
}

type answer struct{ at, took time.Duration }

// window is the period that latencies cover. It is long enough to hold some calls and short enough
// to show changes.
const window = 2 * time.Second

func newStats(functions int) *stats {
	l := &stats{fns: make([]function, functions), dead: -1, start: time.Now()}
	for i := range l.fns {
		l.fns[i] = function{last: -1, home: -1}
	}
	return l
}

// begin sets the start time, to which all other times are relative.
func (l *stats) begin(start time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.start = start
}

// countCall counts a call that arrived at a node.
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
		return // not our load; any local process can call the nodes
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
	case l.side.Hot == nil && l.dead >= 0 && node != l.dead: // a dying node may still receive a call
		l.side.Kill.count(f, l.dead, cold)
	}
}

// advance moves the per-second counters to the current second.
func (l *stats) advance(now time.Duration) {
	second := int(now / time.Second)
	for s := max(l.second+1, second-lastSeconds+1); s <= second; s++ {
		l.colds[s%lastSeconds] = 0
	}
	l.second = max(l.second, second)
}

// count counts a call after the kill, classified by whether the function's home survived.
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

// countAnswer counts a call that completed or failed at the client.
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

// countLate counts a call that was sent late.
func (l *stats) countLate() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.side.Late++
}

// dropOld drops responses that are older than the window.
func (l *stats) dropOld(now time.Duration) {
	i := 0
	for i < len(l.recent) && l.recent[i].at < now-window {
		i++
	}
	l.recent = slices.Delete(l.recent, 0, i)
}

// kill starts collecting the statistics that follow a node's death.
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

// snapshot returns a copy of the statistics.
func (l *stats) snapshot(now time.Duration) Side {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.side
	s.P50, s.P99 = l.quantiles(now)
	l.advance(now)
	s.PerSecond = nil
	for i := max(0, l.second-lastSeconds+1); i < l.second; i++ { // omit the current, incomplete second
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
