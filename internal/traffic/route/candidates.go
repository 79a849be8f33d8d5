package route

import (
	"iter"

	"roost/internal/core"
)

// candidate is a route that a request may match or resemble.
type candidate struct {
	place      uint32 // index in ListenerView.Routes
	first, end uint32 // the range of its patterns that the path may match or resemble
}

// withAllPatterns returns the candidate for rt, whose index is place.
func withAllPatterns(place int, rt *core.Route) candidate {
	return candidate{place: uint32(place), end: uint32(len(rt.Match.Paths))}
}

// patterns returns the candidate's patterns. m is the match of its route.
func (c candidate) patterns(m *core.Match) []core.Pattern { return m.Paths[c.first:c.end] }

// candidates returns, in their order, the routes from the index from on whose hosts match r. It omits
// routes and patterns that the listener's indexes of paths and values rule out.
func (s *matcher) candidates(lv *core.ListenerView, r *core.Request, from uint32) iter.Seq2[*core.Route, candidate] {
	return func(yield func(*core.Route, candidate) bool) {
		if lv.ByPath == nil {
			intersect(lv, r, nil, from, yield)
			return
		}
		var paths pathCandidates
		paths.find(lv.ByPath, r.Path, s.formOf(r) == dottedPath)
		intersect(lv, r, &paths, from, yield)
	}
}

// intersect yields the routes that are candidates by host, path, values and client. Each index skips to the
// others' next route, so the shortest list determines the work. paths may be nil.
func intersect(lv *core.ListenerView, r *core.Request, paths *pathCandidates, from uint32, yield func(*core.Route, candidate) bool) {
	host := Hostname(r.Host)
	var hosts, values, clients routeSpans
	if lv.ByHost != nil {
		hosts.find(lv.ByHost, host)
	}
	if x := lv.ByValue; x != nil {
		values.findValues(x, r)
		if x.Clients != nil {
			clients.findClient(x, r.Client)
		}
	}
	for from < uint32(len(lv.Routes)) {
		c := candidate{place: from}
		ok := true
		hostMatches := false
		if paths != nil {
			c, ok = paths.seek(from)
		}
		if !ok {
			return
		}
		if lv.ByHost != nil {
			from, hostMatches = hosts.seek(c.place)
			if from == noRoute || (paths != nil && from > c.place) {
				continue
			}
			c.place = from
		}
		if lv.ByValue != nil {
			from, _ = values.seek(c.place)
			if from > c.place {
				continue
			}
		}
		if clients.n > 0 {
			from, _ = clients.seek(c.place)
			if from > c.place {
				continue
			}
		}
		rt := lv.Routes[c.place]
		if paths == nil || len(rt.Match.Paths) == 0 {
			c = withAllPatterns(int(c.place), rt)
		}
		if (hostMatches || matchesHosts(rt.Match.Hosts, host)) && !yield(rt, c) {
			return
		}
		from = c.place + 1
	}
}
