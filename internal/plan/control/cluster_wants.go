package control

import (
	"slices"
	"strconv"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/catchup"
)

// behindAfter is how long a balancer may lack tables or addresses before it reports that it does not
// route as its peers do.
const behindAfter = 3 * time.Second

// missingState holds the replicated state that a World lacks, as last reported by a SetMissing action.
type missingState struct {
	wants       map[catchup.Kind][]catchup.Want
	behindSince mono.Time  // 0 if no tables or addresses are missing
	epoch       core.Epoch // in effect at the last step
	behind      bool       // tables or addresses have been missing for behindAfter
}

// reportWants emits a SetMissing action for each kind of state whose wants have changed.
func (w *World) reportWants(now mono.Time) {
	tables := w.cluster.tableWants()
	addresses := w.addressWants()
	w.setMissing(catchup.Edits, w.editWants())
	w.setMissing(catchup.Tables, tables)
	w.setMissing(catchup.Addresses, addresses)
	w.setMissing(catchup.GroupHistory, w.historyWants())

	l := &w.missingState
	switch {
	case len(tables)+len(addresses) == 0 && w.cluster.held == nil:
		l.behindSince = 0
	case l.behindSince == 0, l.epoch != w.cluster.epoch() && len(w.unknownNodes) == 0: // a balancer that advances is not stuck
		l.behindSince = now
	}
	l.epoch = w.cluster.epoch()
	behind := l.behindSince != 0 && now.Sub(l.behindSince) >= behindAfter
	if l.behindSince != 0 && !behind {
		w.cluster.setTimer(l.behindSince.Add(behindAfter))
	}
	if behind != l.behind {
		l.behind = behind
		w.facts = nil
	}
}

func (w *World) setMissing(kind catchup.Kind, wants []catchup.Want) {
	if slices.EqualFunc(wants, w.missingState.wants[kind], catchup.Want.Equal) {
		return
	}
	if w.missingState.wants == nil {
		w.missingState.wants = map[catchup.Kind][]catchup.Want{}
	}
	w.missingState.wants[kind] = wants
	w.do(SetMissing{kind, wants})
}

// hasState reports whether p is another balancer with the same store, and has sent its State.
func (c *clusterState) hasState(p *peer) bool {
	return p.member.ID != c.self.ID && p.state != State{} && p.state.Store == c.store
}

// tableWants lists the newest manifest of the peers, unless this balancer has received it.
func (c *clusterState) tableWants() []catchup.Want {
	newer := c.newerPeers()
	if len(newer) == 0 || (c.held != nil && newer[0].state.Epoch.Compare(c.held.manifest.Epoch) <= 0) {
		return nil
	}
	want := catchup.Want{Version: newer[0].state.Epoch.String()}
	for _, p := range newer {
		want.From = append(want.From, p.member.ID)
	}
	return []catchup.Want{want}
}

// editWants lists the peers' versions of the edits that may contain changes that this balancer lacks. With a shared
// store it lists the later revisions, which a peer can supply while the store is unreachable. Without a store it lists
// every different digest, because only a merge shows which side lacks a change.
func (w *World) editWants() (wants []catchup.Want) {
	c := &w.cluster
	for _, id := range c.balancers {
		p := c.peers[id]
		if w.edits == nil || !c.hasState(p) {
			continue
		}
		var version string
		switch {
		case c.hasStore() && p.state.Rev > w.edits.Rev:
			version = strconv.FormatUint(p.state.Rev, 10)
		case !c.hasStore() && p.state.Edits != c.editsDigest && p.state.Edits != core.Digest{}:
			version = string(p.state.Edits[:])
		default:
			continue
		}
		i := slices.IndexFunc(wants, func(w catchup.Want) bool { return w.Version == version })
		if i < 0 {
			i = len(wants)
			wants = append(wants, catchup.Want{Subject: string(id), Version: version, Once: !c.hasStore()})
		}
		wants[i].From = append(wants[i].From, id)
	}
	return wants
}

// editsVersion returns the version of a balancer's edits for the status: the revision in the shared store, or else a
// short digest. It returns "" if the balancer uses another store or has reported no digest.
func (c *clusterState) editsVersion(s *State) string {
	switch {
	case s.Store != c.store:
		return ""
	case c.hasStore():
		return strconv.FormatUint(s.Rev, 10)
	case s.Edits == core.Digest{}:
		return ""
	}
	return s.Edits.String()
}

// outOfSync reports whether this balancer should get no clients, because it is behind and a peer
// that takes clients is not.
func (w *World) outOfSync() bool {
	c := &w.cluster
	return w.missingState.behind && slices.ContainsFunc(c.balancers, func(id core.MemberID) bool {
		p := c.peers[id]
		return c.hasState(p) && !p.state.Behind && !p.state.Draining
	})
}

// KnowsPeers reports whether another balancer is reachable, and all reachable ones have sent their
// State. The SetMissing actions so far then list everything that this balancer must fetch from them.
func (w *World) KnowsPeers() bool {
	c := &w.cluster
	silent := func(id core.MemberID) bool { return id != c.self.ID && c.peers[id].state == State{} }
	return len(c.balancers) > 1 && !slices.ContainsFunc(c.balancers, silent)
}
