package deploy

import (
	"maps"
	"time"
)

const (
	// loopMemory is how long a configuration counts as recent after the program has loaded it.
	loopMemory = 5 * time.Minute
	// maxDoublings caps the backoff for a configuration that keeps recurring, at 64 s with the
	// default interval.
	maxDoublings = 5
)

// pace rate-limits reloads. A crash loop cycles through the same few configurations, and each
// reload leaves old workers running until their connections close. The wait therefore doubles with
// each return to a recent configuration. A new configuration waits only for the interval.
type pace struct {
	last    time.Time
	recent  map[string]time.Time // time of the last load, by mark
	returns int
}

// allows reports whether the configuration with the given mark may be loaded now.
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
	p.last = now
	p.recent[mark] = now
}
