package scene

import "math"

// FirstSeries is the number from which scenes are like those of [FirstOverlap], but have a series of faults with
// a common cause. Independent draws almost never line up like that.
const FirstSeries = 3_000_000

func (d dice) drawSeries(id uint64) Scene {
	s := d.drawOverlap(id)
	draw := oneOf(d, d.drawRelapses, d.drawHastyRestart, d.drawSharedFailure)
	s.Events = draw(s.Events[0].At, s.Nodes)
	return s
}

// drawRelapses lets one node fail again soon after each return, as in a crash loop.
func (d dice) drawRelapses(at float64, _ int) (events []Event) {
	e := Event{Action: oneOf(d, Crash, Pause), At: at, For: d.spread(2, 10), Pick: d.uniform(0, 0.99)}
	period := math.Round(e.For + d.uniform(8, 20))
	for ; e.At+e.For <= lastFaultEnd; e.At += period {
		events = append(events, e)
	}
	return events
}

// drawHastyRestart restarts each node as soon as the last one listens again, which is before it has passed its checks.
func (d dice) drawHastyRestart(at float64, nodes int) (events []Event) {
	startup := math.Round(d.spread(1, 8))
	for i := range nodes {
		events = append(events, Event{Action: Crash, At: at, For: startup, Pick: (float64(i) + 0.5) / float64(nodes)})
		at += startup + 0.25
	}
	return events
}

// drawSharedFailure is the outage of a database that all nodes use. Their checks report it, except on those that hang.
func (d dice) drawSharedFailure(at float64, _ int) []Event {
	length := min(d.uniform(10, 90), lastFaultEnd-at)
	return []Event{
		{Action: Checks, At: at, For: length, Part: 1},
		{Action: Hang, At: at, For: length, Part: oneOf(d, 0, 0.5), Pick: d.uniform(0, 0.99)},
	}
}
