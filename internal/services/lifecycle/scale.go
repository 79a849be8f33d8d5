package lifecycle

import (
	"time"

	"roost"
)

const (
	lookTime   = 250 * time.Millisecond // between two looks at instances
	quickLook  = 20 * time.Millisecond  // while connections wait, which may be over in a moment
	waitTime   = 100 * time.Millisecond // for which they wait before another instance starts
	soonOver   = 10                     // a queue that gets shorter by such a part meanwhile is worked off in a second
	fullTime   = 500 * time.Millisecond // for which the CPU is full before that
	fullShare  = 0.8                    // of a CPU, for each instance
	calmShare  = 0.5                    // of one, for each that would be left
	calmTime   = 750 * time.Millisecond // before there are fewer
	calmStarts = 5                      // and as many times what a start takes, so that starts cost little
	regretTime = 2 * time.Second        // who needs more so soon after there were fewer waits longer the next time
	maxCalm    = 10 * time.Minute
	longQueue  = 8 // connections more than others have let an instance catch up first
)

// Scale decides how many instances of a service take connections. Like Machine it survives in JSON, and its times are those of Step.
//
// More start when connections wait, or when each uses most of a CPU. There are fewer when the rest would do for a while.
type Scale struct {
	Want int   // instances; 0: nobody has asked yet
	Next int64 // Step wants to be called at this time

	Ready   int           // instances that listened then
	Settled int64         // since when
	Waits   int64         // since when connections have waited at each look; 0: they don't
	Queue   int           // how many did then
	Full    int64         // since when the CPU has been full; 0: it is not
	Calm    int64         // since when fewer would do; 0: they would not
	Fewer   int64         // when there were fewer the last time
	Keep    time.Duration // how long it has to be calm, beside what starts ask for
	From    int64         // since when Used counts
	Used    time.Duration // CPU time
	Busy    float64       // CPUs in use before From
}

// Load is what one instance does.
type Load struct {
	Ready   bool          // it listens
	Waiting int           // connections in its queue
	CPU     time.Duration // used since the last Step
	Shares  bool          // it accepts from the first instance's queue, and has none of its own
}

// Step looks at all instances that take connections, or soon will, and returns why there should be more or fewer. "": there should not, or
// the configuration says so. start is how long the program needs to listen.
func (s *Scale) Step(now int64, of roost.Service, start time.Duration, all []Load) (why string) {
	n, ready, waiting := len(all), 0, 0
	for _, l := range all {
		if l.Ready {
			ready++
			waiting += l.Waiting
			s.Used += l.CPU
		}
	}
	if ready != s.Ready {
		s.Ready, s.Settled, s.From, s.Used = ready, now, now, 0
	}
	if past := now - s.From; past >= int64(lookTime) {
		s.Busy = float64(s.Used) / float64(past)
		s.From, s.Used = now, 0
		since(&s.Full, s.Busy >= fullShare*float64(ready), now-past)
	}
	step := max(1, n/2)
	if waiting < s.Queue-s.Queue/soonOver {
		s.Waits = 0 // and from now on again
	}
	if since(&s.Waits, waiting > 0 && waiting >= ready, now); s.Waits == now {
		s.Queue = waiting
	}
	since(&s.Calm, waiting == 0 && s.Busy < calmShare*float64(n-step), now)

	least := max(of.Min, 1)
	s.Want = min(max(n, least), max(of.Max, 1))
	long := func(at int64, d time.Duration) bool { return at > 0 && now-at >= int64(d) }
	switch {
	case s.Want != n: // as the configuration says
	case ready < n: // what the next one will change is not known yet
	case n < of.Max && long(s.Waits, waitTime) && long(s.Settled, waitTime):
		why = "connections wait"
	case n < of.Max && long(s.Full, fullTime) && s.From > s.Settled:
		why = "its CPU is full"
	}
	switch {
	case s.Want != n:
	case why != "":
		if s.Want = min(n+step, of.Max); s.Fewer > 0 && !long(s.Fewer, regretTime) {
			s.Keep = min(2*max(s.Keep, calmTime), maxCalm)
		} else {
			s.Keep = calmTime
		}
	case n > least && long(s.Calm, max(s.Keep, calmTime, calmStarts*start)):
		s.Want, s.Fewer, why = max(n-step, least), now, "fewer are enough"
	}
	every := lookTime
	switch {
	case s.Want != n || ready < n:
	case least >= of.Max: // only one that hangs would matter
		every = time.Second
	case n < of.Max && s.Waits > 0:
		every = quickLook
	}
	s.Next = now + int64(every)
	return why
}

// since keeps the time from which on something is so.
func since(at *int64, is bool, now int64) {
	if !is {
		*at = 0
	} else if *at == 0 {
		*at = now
	}
}

// Takes reports which instances should get new connections. One that hangs, or has a long queue from a time when there were fewer, gets none
// until it is no longer far behind the others.
func Takes(all []Load) []bool {
	takes, fewest := make([]bool, len(all)), -1
	for _, l := range all {
		if l.Ready && !l.Shares && (fewest < 0 || l.Waiting < fewest) {
			fewest = l.Waiting
		}
	}
	for i, l := range all {
		takes[i] = l.Ready && (l.Shares || l.Waiting <= 2*fewest+longQueue)
	}
	return takes
}
