package tenantfile

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const (
	// maxNamed is the number of tenants that each list in a status has.
	maxNamed = 10
	// reportIgnoredFor is how long an ignored line is reported after it was read. It stays in the file for good.
	reportIgnoredFor = time.Hour
	// reportUnfinishedAfter leaves a writer the time to finish its line.
	reportUnfinishedAfter = 2 * time.Second
)

// Describe adds the state of the tenants files to the pools of s.
func (k *Keeper) Describe(s *core.Status) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for i := range s.Pools {
		status := &s.Pools[i]
		p := k.pools[status.ID]
		if p == nil || status.Data == nil || (p.settings.Path == "" && p.fault == "" && len(p.Peers) == 0) {
			continue
		}
		status.Data = new(*status.Data) // control shares it
		status.Data.Tenants = k.describe(p)
		if status.Data.Unhashed { // no key uses the slots
			status.Nodes = slices.Clone(status.Nodes)
			for j := range status.Nodes {
				status.Nodes[j].Slots = 0
			}
		}
	}
}

func (k *Keeper) describe(p *pool) *core.DirectoryStatus {
	now, offset := mono.Read()
	s := &core.DirectoryStatus{File: p.settings.Path, ByNode: map[core.NodeID]int{}, MoveWait: p.moveWait, Fault: p.whyNoNewLines(), Refused: p.list == nil}
	s.IsStalled = p.fault == "" && p.read.isStalled()
	if p.list == nil {
		return s
	}
	s.Entries = p.list.Log.Len()
	s.Held = len(p.list.Held)
	own := k.own(p)
	s.ByNode = own.CountByNode()
	for name, hold := range p.list.Held {
		s.HeldTenants = append(s.HeldTenants, core.HeldTenant{Name: name, Node: own.PlaceOf(name).Node, Hold: hold.Name, Since: offset.UTC(hold.Since)})
	}
	slices.SortFunc(s.HeldTenants, func(a, b core.HeldTenant) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Name, b.Name)) })
	s.HeldTenants = firstFew(s.HeldTenants)
	for _, t := range s.HeldTenants {
		if offset.UTC(now).Sub(t.Since) > p.moveWait {
			s.Overdue = append(s.Overdue, t)
		}
	}
	if p.fault == "" && p.reader != nil {
		s.Ignored = p.ignoredLines(now)
	}
	for _, member := range slices.Sorted(maps.Keys(p.Peers)) {
		peer := p.Peers[member]
		blocked := peer.Blocked(own)
		blocksAll := peer.BlocksAll(p.list) && !p.asking[member]
		isExcused := peer.Excused >= peer.Summary.Mark.Count && peer.Fetched.Count == 0 && len(blocked) == 0
		if peer.IsAhead(p.list) && !isExcused {
			s.Peers = append(s.Peers, core.DirectoryPeer{Member: member, Since: cmp.Or(p.aheadSince[member], offset.UTC(now)), Entries: peer.Summary.Mark.Count,
				Differs: peer.Differs, Blocked: firstFew(blocked), BlockedCount: len(blocked), BlocksAll: blocksAll})
		}
	}
	return s
}

func (p *pool) ignoredLines(now mono.Time) (texts []string) {
	for _, line := range p.reader.Ignored {
		if now.Sub(line.At) < reportIgnoredFor {
			texts = append(texts, line.String())
		}
	}
	if line, ok := p.reader.Unfinished(); ok && now.Sub(line.At) > reportUnfinishedAfter {
		texts = append(texts, line.String())
	}
	return texts
}

func firstFew[T any](all []T) []T { return slices.Clone(all[:min(len(all), maxNamed)]) }
