package hitrate

import (
	"cmp"
	"math"
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

const (
	timingsPerSecond = 1000 // sampling rate, summed over all pools
	maxBusy          = 1024 // busy keys, summed over all pools
	maxBusyOfPool    = 256
	// fadeSeconds is the time in which counts decay to 1/e. This gives them the same average age as
	// a ten-second window.
	fadeSeconds = 5
	// minTimings is the number of times that a key must appear in the request sample to be
	// considered significant.
	minTimings = 4
)

// busiest finds the keys that put the most load on a pool's nodes, from a sample of its requests.
// Counts decay over time, and the smallest are dropped every second, as in lossy counting (Manku
// and Motwani, 2002).
type busiest struct {
	keys    map[core.KeyHash]*busyKey
	all     load
	fresh   float64 // requests since the last call of age
	seconds float64 // time covered by the earlier counts, decayed like them
}

type load struct{ timings, requests, nanos float64 }

func (l *load) add(m *timing) {
	*l = load{l.timings + 1, l.requests + float64(m.oneIn), l.nanos + float64(m.oneIn)*float64(max(m.nanos, 1))}
}

func (l *load) fade(by float64) { *l = load{l.timings * by, l.requests * by, l.nanos * by} }

func (l *load) sampled() bool { return l.requests > l.timings*1.01 }

type busyKey struct {
	load
	hash        core.KeyHash
	name        string
	cut, secret bool
}

func (b *busiest) add(m *timing) {
	k := b.keys[m.key]
	if k == nil {
		k = &busyKey{hash: m.key, name: string(m.name[:min(m.length, maxName)]), cut: m.length > maxName}
		set(&b.keys, m.key, k)
	}
	k.secret = k.secret || route.IsSecretKey(m.route, k.name)
	k.add(m)
	b.all.add(m)
	b.fresh += float64(m.oneIn)
}

// age decays the counts by the given time, and keeps the keys with the largest shares of time or of
// requests.
func (b *busiest) age(seconds float64, keep int) {
	by := math.Exp(-seconds / fadeSeconds)
	b.seconds = (b.seconds + seconds) * by
	b.fresh = 0
	type ranked struct {
		share float64
		*busyKey
	}
	keys := make([]ranked, 0, len(b.keys))
	for _, k := range b.keys {
		keys = append(keys, ranked{max(k.nanos/b.all.nanos, k.requests/b.all.requests), k})
	}
	if len(keys) > keep {
		slices.SortFunc(keys, func(x, y ranked) int {
			if x.share == y.share {
				return cmp.Compare(x.hash, y.hash)
			}
			return cmp.Compare(y.share, x.share)
		})
		keys = keys[:keep]
	}
	b.all.fade(by)
	b.keys = make(map[core.KeyHash]*busyKey, len(keys))
	for _, k := range keys {
		k.fade(by)
		if k.timings > 0.1 { // a single request is kept for 11 s
			b.keys[k.hash] = k.busyKey
		}
	}
	if len(b.keys) == 0 {
		*b = busiest{}
	}
}

// frequent returns the keys that are busy enough to be tracked regardless of the key sample.
func (b *busiest) frequent() (keys []core.KeyHash) {
	for _, k := range b.keys {
		if k.timings >= minTimings {
			keys = append(keys, k.hash)
		}
	}
	return keys
}

// report returns the busiest keys. seconds is the time since the last call of age.
func (b *busiest) report(seconds float64) (keys []BusyKey) {
	for _, k := range b.keys {
		if !k.sampled() || k.timings >= minTimings {
			keys = append(keys, BusyKey{Hash: k.hash, Name: k.name, Cut: k.cut, Secret: k.secret, Sampled: k.sampled(),
				Rate: k.requests / max(b.seconds+seconds, 1), Busy: k.nanos / b.all.nanos})
		}
	}
	slices.SortFunc(keys, func(x, y BusyKey) int { return cmp.Or(cmp.Compare(y.Busy, x.Busy), cmp.Compare(x.Hash, y.Hash)) })
	return keys
}
