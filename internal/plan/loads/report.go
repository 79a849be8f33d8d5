package loads

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

const (
	// staleAfter is how long a report is valid. It tolerates the loss of one or two reports.
	staleAfter = 3500 * time.Millisecond

	// maxReport is the maximum size of a Report as encoded by package messages, chosen so that it fits
	// in a packet. Each node takes one byte.
	maxReport = 1100
	partBytes = 17
	tagBytes  = 4
)

// Report is the recent load that one balancer puts on some nodes. Each Report is self-contained.
type Report struct {
	Parts []Part
}

// Part holds the loads of consecutive nodes in the roster of one pool.
type Part struct {
	Roster   uint64 // hash of the names of the pool and its nodes
	First    core.NodeRef
	Loads    []float32     // requests in flight
	Overlaps []keyload.Tag // keys whose requests overlapped in the last second
}

func (r *Report) size() (size int) {
	for _, part := range r.Parts {
		size += partBytes + len(part.Loads) + tagBytes*len(part.Overlaps)
	}
	return size
}

// appendReports appends the pool's loads to reports, unless the pool is idle.
func (p *pool) appendReports(reports []Report, overlaps []keyload.Tag) []Report {
	if p.activeTicks == 0 {
		return reports
	}
	for first := 0; first < len(p.nodes); {
		if p.nodes[first].recent == 0 && p.view.Table.Roster[first].Weight == 0 { // skip removed nodes, which stay in the roster
			first++
			continue
		}
		header := partBytes + tagBytes*len(overlaps)
		if len(reports) == 0 || reports[len(reports)-1].size()+header >= maxReport {
			reports = append(reports, Report{})
		}
		r := &reports[len(reports)-1]
		loads := make([]float32, min(len(p.nodes)-first, maxReport-r.size()-header))
		for i := range loads {
			loads[i] = float32(p.nodes[first+i].recent)
		}
		r.Parts = append(r.Parts, Part{p.roster, core.NodeRef(first), loads, overlaps})
		overlaps = nil
		first += len(loads)
	}
	return reports
}

// peerLoads are the loads that another balancer reported for a pool.
type peerLoads struct {
	from    core.Incarnation
	staleAt mono.Time    // expiry of the latest report
	nodes   []peerReport // by NodeRef
}

type peerReport struct {
	load    float64
	staleAt mono.Time
}

// Receive records a report from another balancer. It takes effect at the next Tick. Parts whose
// roster differs from the local one are dropped.
func (t *Tracker) Receive(from core.Incarnation, r Report, now mono.Time) {
	for _, part := range r.Parts {
		if p := t.byRoster[part.Roster]; p != nil && int(part.First)+len(part.Loads) <= len(p.nodes) {
			p.receive(from, part, now.Add(staleAfter))
			p.changed = true
			t.resting = false
		}
	}
}

func (p *pool) receive(from core.Incarnation, part Part, staleAt mono.Time) {
	at := slices.IndexFunc(p.peers, func(peer peerLoads) bool { return peer.from == from })
	if at < 0 {
		at = len(p.peers)
		p.peers = append(p.peers, peerLoads{from: from, nodes: make([]peerReport, len(p.nodes))})
	}
	peer := &p.peers[at]
	peer.staleAt = staleAt
	for _, tag := range part.Overlaps {
		p.keys.AddOverlap(&p.view.Live.Keys, tag)
	}
	for i, load := range part.Loads {
		peer.nodes[int(part.First)+i] = peerReport{float64(load), staleAt}
	}
}
