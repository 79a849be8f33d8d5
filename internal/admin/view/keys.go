package view

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"roost/internal/admin/api"
	"roost/internal/admin/explain"
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/format/human"
	"roost/internal/traffic/observe/hitrate"
	"roost/internal/traffic/pick"
)

const (
	maxKeys   = 20
	maxHomes  = 3
	maxMoves  = 8 // kept small, because all moves are resent when one changes
	maxShares = 16
)

func (s *scene) roundKeys(n float64) int {
	if s.meter.sampled {
		n = significant(n, 2)
	}
	return int(math.Round(n))
}

func (s *scene) countKeys(n float64) string { return s.about(human.Count(s.roundKeys(n), "key")) }

func (s *scene) about(number string) string {
	if s.meter.sampled {
		return "about " + number
	}
	return number
}

func (s *scene) busyKeys() []api.BusyKey {
	keys := make([]api.BusyKey, min(len(s.report.Busiest), maxKeys))
	for i := range keys {
		k := &s.report.Busiest[i]
		ex := s.pool.Table.Exception(k.Hash)
		spread, _ := explain.Spread(s.pool, k.Hash, mono.Of(s.now))
		keys[i] = api.BusyKey{Homes: homes(s.pool, k, mono.Of(s.now)), Spread: spread, Pinned: ex != nil && ex.Cause == core.Pin,
			Rate: roundRate(k.Rate), Busy: significant(k.Busy, 2), About: k.Sampled}
		if node, ok := sessionNode(s.pool, k.Hash, mono.Of(s.now)); ok && ex == nil && !spread.Hot {
			keys[i].Homes = []core.NodeID{node}
		}
		keys[i].Key, keys[i].Masked = keyName(k, s.showKeys)
		if k.Sampled {
			keys[i].Rate = significant(k.Rate, 2)
		}
	}
	return keys
}

// sessionNode returns the node that has a session, which need not be one of its homes in the table.
func sessionNode(p *core.PoolView, key core.KeyHash, now mono.Time) (_ core.NodeID, ok bool) {
	m, ok := keymemory.Of(p)
	if !ok || !m.KeepsSessions() {
		return "", false
	}
	ref := m.Get(key, now).Node
	if ref == core.NoNode || (p.Nodes[ref].EffectiveWeight == 0 && p.Nodes[ref].AdminState != core.AdminDraining) {
		return "", false
	}
	return p.Nodes[ref].ID, true
}

// keyName returns the display name of a key. A masked key is shown as a prefix of the hash in
// [api.Key].
func keyName(k *hitrate.BusyKey, show core.ShowKeys) (name string, masked bool) {
	name = k.Name
	for i := 1; k.Cut && i < utf8.UTFMax && !utf8.ValidString(name); i++ { // drop a truncated final character
		name = name[:len(name)-1]
	}
	switch {
	case show == core.ShowKeysNone, show == core.ShowKeysAuto && k.Secret, name == "", !utf8.ValidString(name):
		return maskedName(k.Hash), true
	case k.Cut:
		return name + "…", true
	}
	return name, false
}

func maskedName(key core.KeyHash) string { return fmt.Sprintf("#%08x", uint64(key)>>32) }

// homes returns the key's homes that accept requests or, if there are none, the successor that
// takes over.
func homes(p *core.PoolView, k *hitrate.BusyKey, now mono.Time) []core.NodeID {
	key := k.Hash
	ids := []core.NodeID{}
	if p.Table.Sharded { // also while its node is out of service
		d := p.Live.Tenants.Load()
		hasName := d == nil || p.Table.Hash.Sum([]byte(k.Name)) == key
		if home := cmp.Or(p.FindTenant(d, []byte(k.Name), key).Name, p.NodeBeforeHold(d, []byte(k.Name))); home != "" && hasName {
			ids = append(ids, home)
		}
		return ids
	}
	if p.LimitsKeys() {
		nodes := pick.NodeSetOf(p, key, now).Nodes()
		for _, ref := range nodes[:min(len(nodes), maxHomes)] {
			ids = append(ids, p.Nodes[ref].ID)
		}
		return ids
	}
	most := maxHomes
	if p.HasOwners() {
		most = 1
	}
	for _, ref := range p.Table.Homes(p.Liveness, key, nil) {
		if len(ids) < most && (p.Nodes[ref].EffectiveWeight > 0 || p.HasOwners()) { // in an exclusive pool, keys wait for their owner
			ids = append(ids, p.Nodes[ref].ID)
		}
	}
	for walk := p.Table.Walk(key); len(ids) == 0; {
		ref, _ := walk.Next()
		if ref == core.NoNode {
			break
		}
		if p.Nodes[ref].TakesKeys {
			ids = append(ids, p.Nodes[ref].ID)
		}
	}
	return ids
}

func (s *scene) moves() []api.Move {
	moves := make([]api.Move, min(len(s.report.Moves), maxMoves))
	for i := range moves {
		m := &s.report.Moves[i]
		moves[i] = api.Move{Time: mono.CurrentOffset().UTC(m.First), Cause: string(m.Cause), Node: m.Node, Text: s.causeText(m) + ": " + s.movedText(m),
			Keys: s.roundKeys(m.Keys), From: s.shares(m.From), To: s.shares(m.To)}
	}
	return moves
}

func (s *scene) shares(all []hitrate.Share) []api.MovedKeys {
	shares := make([]api.MovedKeys, min(len(all), maxShares))
	for i := range shares {
		shares[i] = api.MovedKeys{Node: all[i].Node, Keys: s.roundKeys(all[i].Keys)}
	}
	return shares
}

func (s *scene) causeText(m *hitrate.Move) string {
	switch m.Cause {
	case hitrate.Failed, hitrate.Returned:
		return fmt.Sprintf("%s %s", m.Node, m.Cause)
	case hitrate.Drained, hitrate.Removed:
		return fmt.Sprintf("%s was %s", m.Node, m.Cause)
	case hitrate.Pinned:
		return "A pin was set"
	}
	if s.pool.Kind == core.KeepsData {
		return "The tenants file or the pins changed"
	}
	return "Nodes, weights or pins changed"
}

// movedKeys returns the number of keys in moves that have the same cause, and the nodes that have them now.
func movedKeys(moves []*hitrate.Move) (keys float64, targets []core.NodeID) {
	for _, m := range moves {
		for _, to := range m.To {
			if !slices.ContainsFunc(moves, func(next *hitrate.Move) bool { return next != m && next.Node == to.Node }) { // avoid counting keys that moved twice
				keys = keys + to.Keys
				targets = append(targets, to.Node)
			}
		}
	}
	slices.Sort(targets)
	return keys, slices.Compact(targets)
}

// movedText summarizes moves that have the same cause.
func (s *scene) movedText(moves ...*hitrate.Move) string {
	keys, targets := movedKeys(moves)
	switch {
	case moves[0].Cause == hitrate.Returned:
		return s.countKeys(keys) + " moved back"
	case s.meter.sampled: // a sample may miss some destination nodes
		return s.countKeys(keys) + " moved to other nodes"
	}
	return s.countKeys(keys) + " moved to " + targetText(targets)
}

func targetText(targets []core.NodeID) string {
	if len(targets) == 1 {
		return string(targets[0])
	}
	return human.Count(len(targets), "other node")
}
