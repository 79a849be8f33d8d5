package hitrate

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// keylessFor is how long the evidence against a route's key counts after its last sample.
const keylessFor = 5 * time.Minute

// maxWatchedRoutes limits the routes about whose keys there is evidence.
const maxWatchedRoutes = 4096

// watchedRoute identifies a route across reloads, while its first key stays the same.
type watchedRoute struct {
	pool      core.PoolID
	name, key string
}

func watched(r *core.Route) watchedRoute { return watchedRoute{r.PoolID, r.Name, r.Keys[0].Text} }

// KeylessRoute holds the evidence against a route's key since the last sample that had one.
type KeylessRoute struct {
	Route   *core.Route
	FoundAt mono.Time // of that sample; 0 if there was none
	Misses  [core.Respelled + 1]Misses
}

// Misses counts the samples of one [core.Likeness].
type Misses struct {
	Count int
	At    mono.Time
	Last  core.KeylessSample
}

// ObserveKeyless records a sample of a request without a key. It does nothing if t is nil.
func (t *Tracker) ObserveKeyless(s core.KeylessSample) {
	if t == nil {
		return
	}
	if c := t.keyless.Claim(); c != nil {
		c.Value = s
		c.Publish()
	}
}

// noteKeyFound clears the evidence against a route's key.
func (t *Tracker) noteKeyFound(r *core.Route, now mono.Time) {
	if r.WatchesKey() {
		t.foundAt[watched(r)] = now
		delete(t.missed, watched(r))
	}
}

func (t *Tracker) countKeyless(s *core.KeylessSample, now mono.Time) {
	id := watched(s.Route)
	r := t.missed[id]
	if r == nil {
		if len(t.missed) >= maxWatchedRoutes {
			return
		}
		r = &KeylessRoute{FoundAt: t.foundAt[id]}
		t.missed[id] = r
	}
	r.Route = s.Route
	m := &r.Misses[s.Likeness]
	if now.Sub(m.At) > keylessFor {
		m.Count = 0
	}
	m.Count++
	m.At = now
	m.Last = *s
}

// forgetRemovedRoutes drops the evidence about routes that a reload has removed, or given another key.
func (t *Tracker) forgetRemovedRoutes(s *core.Snapshot) {
	if len(t.foundAt)+len(t.missed) == 0 {
		return
	}
	current := map[watchedRoute]bool{}
	for i := range s.Listeners {
		for _, r := range s.Listeners[i].Routes {
			if r.WatchesKey() {
				current[watched(r)] = true
			}
		}
	}
	maps.DeleteFunc(t.foundAt, func(id watchedRoute, _ mono.Time) bool { return !current[id] })
	maps.DeleteFunc(t.missed, func(id watchedRoute, _ *KeylessRoute) bool { return !current[id] })
}

// KeylessRoutes returns the routes with recent evidence against their keys, by name.
func (t *Tracker) KeylessRoutes(now mono.Time) (all []KeylessRoute) {
	for id, r := range t.missed {
		for i := range r.Misses {
			if now.Sub(r.Misses[i].At) > keylessFor {
				r.Misses[i] = Misses{}
			}
		}
		if r.Misses == (KeylessRoute{}).Misses {
			delete(t.missed, id)
		} else {
			all = append(all, *r)
		}
	}
	slices.SortFunc(all, func(a, b KeylessRoute) int { return cmp.Compare(a.Route.Name, b.Route.Name) })
	return all
}
