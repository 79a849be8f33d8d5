package deploy

import (
	"maps"
	"time"
)

const (
	// loopMemory is how long a file counts as recent after the program has loaded it.
	loopMemory = 5 * time.Minute
	// maxDoublings bounds the wait for a file that keeps returning: 64 s with the default interval.
	maxDoublings = 5
)

// pace spaces reloads. A crash loop brings the same few files again and again, and after each reload old workers stay for as long as
// their connections do. So the wait doubles with each return to a recent file. A new file waits only for the interval.
type pace struct {
	last    time.Time
	recent  map[string]time.Time // by mark
	returns int
}

// allows reports whether the file with a mark may be loaded now.
func (p *pace) allows(mark string, interval time.Duration, now time.Time) bool {
	if at, ok := p.recent[mark]; ok && now.Sub(at) < loopMemory {
		interval <<= min(p.returns, maxDoublings)
	}
	return now.Sub(p.last) >= interval
}

// reloaded records a reload.
func (p *pace) reloaded(mark string, now time.Time) {
	if p.recent == nil || now.Sub(p.last) >= loopMemory {
		*p = pace{recent: map[string]time.Time{}}
	}
	maps.DeleteFunc(p.recent, func(_ string, at time.Time) bool { return now.Sub(at) >= loopMemory })
	if _, ok := p.recent[mark]; ok {
		p.returns++
	} else {
		p.returns = max(p.returns-1, 0)
	}
	p.last, p.recent[mark] = now, now
}
