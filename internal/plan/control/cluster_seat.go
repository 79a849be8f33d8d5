package control

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Without a shared store, each voter's vote is cast by one balancer at a time:
//
//   - A voter whose shutdown would leave the others without a majority lends its vote to another
//     voter, its delegate. It saves the loan first, so the vote also stays with the delegate after a restart.
//   - A balancer that starts on the state of a stopped balancer, under another name, casts the stopped balancer's vote.
//
// Both cases last only until the next list of voters. A balancer that crashes or cannot save its Seat lends
// nothing, and can be removed only by a majority without it.

// Seat records which vote belongs to a state directory, and who casts it.
type Seat struct {
	Member   core.MemberID `json:"member"`
	Stopped  bool          `json:"stopped,omitempty"` // the last process has shut down
	Delegate core.MemberID `json:"heir,omitempty"`    // the balancer that has borrowed the vote
}

// Stopping reports that this balancer is about to exit, and has saved the result of
// [World.FinalSeat].
type Stopping struct{ Seat }

// SeatChanged asks to save a Seat. It must not be saved before the manifest of the last Keep.
type SeatChanged struct{ Seat }

func (Stopping) event()     {}
func (SeatChanged) action() {}

// restoreSeat returns the Seat with which a process starts.
func restoreSeat(o Origin) Seat {
	own := Seat{Member: o.Self.ID}
	if o.Manifest == nil || o.Self.ID == "" || o.Store != (core.StoreID{}) {
		return own
	}
	voters := o.Manifest.Voters
	// The state may be a copy from a balancer that still runs. That is harmless only if there is no
	// cluster: the balancer was the only voter, and this one will not look for others.
	hadPeers := slices.ContainsFunc(o.SavedPeers, func(p SavedPeer) bool { return p.Member.Roles&core.Balancer != 0 })
	alone := len(voters) == 1 && !o.HasSeeds && !hadPeers
	switch {
	case o.Seat.Member == o.Self.ID:
		return Seat{Member: o.Self.ID, Delegate: o.Seat.Delegate}
	case slices.Contains(voters, o.Self.ID):
		return own
	case o.Seat.Stopped && alone:
		// A successor may have saved itself as the voter, and crashed before it saved its Seat.
		return Seat{Member: voters[0], Stopped: true}
	case o.Seat.Stopped: // it stays Stopped, in case this process crashes before it becomes a voter
		return Seat{Member: o.Seat.Member, Stopped: true, Delegate: o.Seat.Delegate}
	case alone && cmp.Or(o.Seat.Member, voters[0]) == voters[0]:
		return Seat{Member: voters[0]}
	}
	return own
}

// formerName returns the name whose vote this balancer has taken over, or "".
func (c *clusterState) formerName() core.MemberID {
	if c.seat.Member == c.self.ID {
		return ""
	}
	return c.seat.Member
}

// seatOf returns the Member and Delegate that a balancer last reported.
func (c *clusterState) seatOf(id core.MemberID) Seat {
	p := c.peers[id]
	switch {
	case id == c.self.ID:
		return c.seat
	case p == nil || p.state.Store != c.store:
		return Seat{Member: id}
	}
	return Seat{Member: cmp.Or(p.state.FormerName, id), Delegate: p.state.Delegate}
}

// currentName returns the reachable balancer that has taken over the state of id while id is unreachable, or else id.
func (c *clusterState) currentName(id core.MemberID) core.MemberID {
	if c.isReachable(id) {
		return id
	}
	for _, other := range c.balancers {
		if c.seatOf(other).Member == id {
			return other
		}
	}
	return id
}

// castBy returns the balancer that casts a voter's vote.
func (c *clusterState) castBy(voter core.MemberID) core.MemberID {
	id := c.currentName(voter)
	if delegate := c.seatOf(id).Delegate; delegate != "" && !c.willNotReturn(delegate) {
		return c.currentName(delegate)
	}
	return id
}

// AdmissionWait is how long a balancer that shuts down waits while [World.MayBeAdmitted] is true.
const AdmissionWait = 2 * time.Second

// mayBeAdmitted reports whether this balancer may become a voter without learning of it in time; see [World.MayBeAdmitted].
func (c *clusterState) mayBeAdmitted() bool {
	if c.hasStore() || len(c.balancers) == 1 || c.seat.Delegate != "" {
		return false
	}
	return !c.isVoter(c.self.ID) || slices.ContainsFunc(c.balancers, func(id core.MemberID) bool { return !c.isPresent(id) })
}

// finalSeat returns the Seat with which this balancer stops. It lends the vote if the others would have no majority without it.
func (c *clusterState) finalSeat(now mono.Time) Seat {
	seat := c.seat
	seat.Stopped = true
	canLend := !c.hasStore() && seat.Delegate == "" && c.isVoter(c.self.ID) && c.hasMajority()
	if !canLend || c.othersKeepMajority(now) {
		return seat
	}
	for _, id := range c.manifest.Voters {
		if c.stays(id) && c.peers[id].state.Store == c.store && c.seatOf(id).Delegate == "" {
			seat.Delegate = id
			break
		}
	}
	return seat
}

// othersKeepMajority reports whether the voters that stay are a majority, even if the leader changes the list
// before it learns of this shutdown. The leader may retire voters that have lent their vote, and admit balancers
// that have just started, even if they have just become unreachable again.
func (c *clusterState) othersKeepMajority(now mono.Time) bool {
	voters := slices.DeleteFunc(slices.Clone(c.manifest.Voters), c.willNotReturn)
	for id, p := range c.peers {
		if !c.isVoter(id) && p.mayBeNewcomer(now) {
			voters = append(voters, id)
		}
	}
	return c.mostVoters(c.stays) && isMajority(voters, func(id core.MemberID) bool { return c.isVoter(id) && c.stays(c.currentName(id)) })
}

// mayBeNewcomer reports whether the leader could be admitting a peer that is not a voter. That rules out a
// process that the leader has itself retired.
func (p *peer) mayBeNewcomer(now mono.Time) bool {
	recent := p.reachable || now.Sub(p.since) < syncTimeout
	retired := p.state.Draining && p.voted == p.member.Incarnation
	return p.member.Roles&core.Balancer != 0 && recent && !retired
}

// stop makes seat the final Seat of this process, which has already saved it.
func (c *clusterState) stop(seat Seat) {
	c.seat = seat
	c.savedSeat = seat
	c.stopping = true
}

// resetSeat makes this balancer cast its own vote under its own name again, once its former name or its delegate is obsolete.
// It reports whether the Seat has changed.
func (c *clusterState) resetSeat() (changed bool) {
	own := Seat{Member: c.self.ID}
	if c.seat == own || c.stopping {
		return false
	}
	obsolete := !c.isVoter(c.seat.Member) || c.isReachable(c.formerName()) ||
		(c.seat.Delegate != "" && !slices.Contains(votersAndRetired(c.manifest), c.seat.Delegate))
	if c.formerName() == "" && c.isPresent(c.seat.Delegate) {
		// The delegate has not used the vote, and now reaches us.
		delegate := c.peers[c.seat.Delegate].state
		obsolete = obsolete || (delegate.Epoch == c.epoch() && delegate.UnreachableVoters == c.unreachableVoters())
	}
	if obsolete {
		c.seat = own
	}
	return obsolete
}

// takeUnsavedSeat returns the Seat to save in the first step, and whenever it has changed.
func (c *clusterState) takeUnsavedSeat() (seat Seat, ok bool) {
	seat = c.seat
	if seat == c.savedSeat || c.hasStore() {
		return seat, false
	}
	c.savedSeat = seat
	return seat, true
}
