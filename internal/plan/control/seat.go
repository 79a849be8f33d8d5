package control

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Without a shared store, each voter's vote is cast by one balancer at a time:
//
//   - A voter whose shutdown would leave the others without a majority lends its vote to another
//     voter, its delegate. It saves that first, so the vote also stays with the delegate after a restart.
//   - A balancer that starts on the state of a stopped one, under another name, casts that one's vote.
//
// Both last only until the next list of voters. A balancer that crashes or cannot save its Seat lends
// nothing, and can be removed only by a majority without it.

// Seat records which vote belongs to a state directory, and who casts it.
type Seat struct {
	Member   core.MemberID `json:"member"`
	Stopped  bool          `json:"stopped,omitempty"` // the last process has shut down
	Delegate core.MemberID `json:"heir,omitempty"`    // the balancer that has borrowed the vote
	// LacksPins makes the wait of State.LacksPins outlast a restart. It is set only in a Seat that is saved.
	LacksPins bool `json:"lacks_pins,omitempty"`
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

// currentName returns the reachable balancer that has taken over from an unreachable one, or else id.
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

// MayBeAdmitted reports whether the leader may be making this balancer a voter, or has a list of voters that
// has not arrived yet. FinalSeat would then lend nothing, although the others might need the vote.
func (w *World) MayBeAdmitted() bool {
	c := &w.cluster
	if c.hasStore() || len(c.balancers) == 1 || c.seat.Delegate != "" {
		return false
	}
	return !c.isVoter(c.self.ID) || slices.ContainsFunc(c.balancers, func(id core.MemberID) bool { return !c.isPresent(id) })
}

// MayBeAdmitted calls [World.MayBeAdmitted] on the loop's goroutine.
func (l *Loop) MayBeAdmitted(ctx context.Context) (bool, error) {
	return read(ctx, l, (*World).MayBeAdmitted)
}

// FinalSeat returns the Seat to save at the end of a shutdown. A Tick must have reported Draining, and the
// peers must have had time to receive that. Of two that stop together, at least one then knows about the other.
func (w *World) FinalSeat(now mono.Time) Seat {
	c := &w.cluster
	seat := c.seatToSave()
	seat.Stopped = true
	canLend := !c.hasStore() && seat.Delegate == "" && c.isVoter(c.self.ID) && c.hasMajority()
	if !canLend || c.othersKeepMajority(now) {
		return seat
	}
	for _, id := range c.manifest.Voters {
		if c.stays(id) && c.canRetire(id) && c.peers[id].state.Store == c.store && c.seatOf(id).Delegate == "" {
			seat.Delegate = id
			break
		}
	}
	return seat
}

// othersKeepMajority reports whether the voters that stay are a majority, even if the leader changes the list
// before it learns of this shutdown. It may retire those that have lent their vote, and admit balancers
// that have just started, or have just gone again.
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

// FinalSeat calls [World.FinalSeat] on the loop's goroutine.
func (l *Loop) FinalSeat(ctx context.Context) (Seat, error) {
	return read(ctx, l, func(w *World) Seat { return w.FinalSeat(l.opts.Clock.Now()) })
}

// stop publishes the final Seat of this process.
func (w *World) stop(now mono.Time, seat Seat) {
	c := &w.cluster
	if seat.Delegate != c.seat.Delegate {
		w.log(slog.LevelInfo, "lending this balancer's vote, because the others would have no majority", slog.String("member", string(seat.Delegate)))
	}
	c.seat = seat
	c.savedSeat = seat
	c.stopping = true
	w.rebuildWithSameInputs(now)
}

// resetSeat gives this balancer an ordinary Seat again, once a former name or a delegate is obsolete.
func (w *World) resetSeat(now mono.Time) {
	c := &w.cluster
	own := Seat{Member: c.self.ID}
	if c.seat == own || c.stopping {
		return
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
		w.rebuildWithSameInputs(now)
	}
}

// keepSeat emits SeatChanged in the first step, and whenever the Seat has changed.
func (w *World) keepSeat() {
	c := &w.cluster
	if seat := c.seatToSave(); seat != c.savedSeat && !c.hasStore() {
		c.savedSeat = seat
		w.do(SeatChanged{seat})
	}
}

func (c *clusterState) seatToSave() Seat {
	seat := c.seat
	seat.LacksPins = c.lacksPins
	return seat
}

// Knows reports whether a member is reachable or still awaited. Unlike Status, it includes balancers
// that have shut down and lost their vote.
func (l *Loop) Knows(ctx context.Context, id core.MemberID) (bool, error) {
	return read(ctx, l, func(w *World) bool { return slices.Contains(w.cluster.knownMembers(), id) })
}
