package view

import (
	"maps"
	"time"

	"roost/internal/admin/problems"
	"roost/internal/core"
)

// Counters provides the totals since startup. Counts that are zero may be omitted.
type Counters interface {
	Outcomes(core.PoolID) core.Outcomes
	// EachRoute reports the finished requests of each route on each listener, and how many have
	// failed. route is "" for requests that matched none.
	EachRoute(func(listener, route string, requests, failed uint64))
	EachRefusal(func(listener, code string, n uint64))
}

// trafficEvery is the number of ticks between samples of the listeners' and routes' counters, of
// which there are many. Their windows are therefore up to this many ticks longer than stated.
const trafficEvery = 5

// counter names one total of a listener or a route.
type counter struct {
	kind       counterKind
	name, code string // code is set for refusals
}

type counterKind uint8

const (
	listenerRequests counterKind = iota
	listenerFailed
	listenerRefusals
	listenerHandshakes
	listenerFailedHandshakes
	routeRequests
	routeFailed
)

// reading holds the totals at one time.
type reading struct {
	at     time.Time
	totals map[counter]uint64
}

func readTraffic(c Counters, listeners []core.ListenerStatus, now time.Time) reading {
	r := reading{now, map[counter]uint64{}}
	add := func(kind counterKind, name, code string, n uint64) {
		if n > 0 {
			r.totals[counter{kind, name, code}] += n
		}
	}
	c.EachRoute(func(listener, route string, requests, failed uint64) {
		add(listenerRequests, listener, "", requests)
		add(listenerFailed, listener, "", failed)
		add(routeRequests, route, "", requests)
		add(routeFailed, route, "", failed)
	})
	c.EachRefusal(func(listener, code string, n uint64) { add(listenerRefusals, listener, code, n) })
	for i := range listeners {
		add(listenerHandshakes, listeners[i].Name, "", listeners[i].Handshakes)
		add(listenerFailedHandshakes, listeners[i].Name, "", listeners[i].FailedHandshakes)
	}
	return r
}

// trafficMeter holds the readings of the last minute, oldest first. It always has one.
type trafficMeter []reading

func (m *trafficMeter) note(r reading) {
	if last := (*m)[len(*m)-1]; maps.Equal(last.totals, r.totals) {
		r.totals = last.totals // an idle balancer keeps one copy
	}
	*m = append(*m, r)
	for len(*m) > 1 && r.at.Sub((*m)[1].at) >= time.Minute {
		*m = (*m)[1:]
	}
}

// interval is the difference between two readings.
type interval struct{ from, to reading }

// last returns the shortest interval up to now that covers d, or else the longest one.
func (m trafficMeter) last(d time.Duration, now reading) interval {
	i := len(m) - 1
	for i > 0 && now.at.Sub(m[i].at) < d {
		i--
	}
	return interval{m[i], now}
}

func (in interval) grown(c counter) uint64 {
	if now, before := in.to.totals[c], in.from.totals[c]; now >= before {
		return now - before
	}
	return in.to.totals[c] // the name was removed and added again
}

func (in interval) count(kind counterKind, name string) uint64 {
	return in.grown(counter{kind: kind, name: name})
}

func (in interval) seconds() float64 { return max(in.to.at.Sub(in.from.at).Seconds(), 1) }

func (in interval) listeners(all []core.ListenerStatus) map[string]problems.Listener {
	listeners := map[string]problems.Listener{}
	for i := range all {
		name := all[i].Name
		listeners[name] = problems.Listener{Requests: in.count(listenerRequests, name), Refusals: map[string]uint64{},
			Handshakes: in.count(listenerHandshakes, name), FailedHandshakes: in.count(listenerFailedHandshakes, name)}
	}
	for c := range in.to.totals {
		if l, ok := listeners[c.name]; ok && c.kind == listenerRefusals {
			l.Refusals[c.code] = in.grown(c)
		}
	}
	return listeners
}
