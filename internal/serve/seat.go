package serve

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/control"
)

const (
	// drainNotice is the time for the peers to receive that this balancer is draining, and for it to
	// receive the same from them.
	drainNotice = 100 * time.Millisecond
	// retireTimeout is how long a balancer that has lent its vote waits for the new list of voters.
	retireTimeout    = time.Second
	retireCheckEvery = 10 * time.Millisecond
	// seatRetry is the pause after the seat could not be saved.
	seatRetry = 5 * time.Second
)

// seatFile keeps the [control.Seat] in the state directory.
type seatFile struct {
	file    atomicfile.State
	changed chan control.Seat // the latest Seat that is not saved yet

	mu    sync.Mutex // serializes writes, and guards final
	final bool       // shutdown has begun to save the last Seat
}

func newSeatFile(dir string, log *slog.Logger) *seatFile {
	return &seatFile{changed: make(chan control.Seat, 1),
		file: atomicfile.State{Dir: dir, Name: "seat", Log: log, LoadFailed: "failed to read the record of this balancer's vote"}}
}

func (f *seatFile) load() control.Seat {
	seat, _ := atomicfile.LoadJSON[control.Seat](&f.file)
	return seat
}

// schedule passes a Seat to keepSeat. It never blocks, provided that only the control loop calls it.
func (f *seatFile) schedule(seat control.Seat) {
	select {
	case <-f.changed:
	default:
	}
	f.changed <- seat
}

// write saves a Seat, unless the final one was saved before.
func (f *seatFile) write(seat control.Seat, final bool) error {
	text, err := json.Marshal(seat)
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.final {
		return nil
	}
	f.final = final
	return f.file.Write(text)
}

// keepSeat saves each new Seat until ctx is done or another process replaces this one.
func (b *Balancer) keepSeat(ctx context.Context) error {
	if b.startConfig.State == "" {
		return nil
	}
	var seat control.Seat
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.replaced:
			return nil
		case seat = <-b.seat.changed:
		case <-retry:
		}
		retry = nil
		// A Seat without a delegate is safe only together with the manifest that made the delegate obsolete.
		b.storage.Settle(ctx)
		if b.upgrading.Load() || ctx.Err() != nil || b.storage.Status().Fault != "" || b.seat.write(seat, false) != nil {
			retry = time.After(seatRetry)
		}
	}
}

// giveUpSeat lets the other balancers keep their majority after this one has exited. It ends a
// shutdown, while gossip still runs.
func (b *Balancer) giveUpSeat() {
	if b.peers.Alone() || b.upgrading.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(b.support.ctx, drainNotice+control.AdmissionWait+retireTimeout)
	defer cancel()
	// A short drain can end before the next tick.
	if b.control.Handle(ctx, control.Tick{Condition: b.condition()}) != nil {
		return
	}
	if len(b.peers.Balancers()) > 0 {
		time.Sleep(drainNotice)
	}
	if b.sharesStore || b.startConfig.State == "" {
		return
	}
	waitWhile(ctx, control.AdmissionWait, func() bool {
		pending, err := b.control.MayBeAdmitted(ctx)
		return pending && err == nil
	})
	seat, err := b.control.FinalSeat(ctx)
	if err == nil {
		err = b.seat.write(seat, true)
	}
	if err != nil {
		b.log.Warn("failed to record the shutdown; this balancer keeps its vote", "error", err)
		return
	}
	if b.control.Handle(ctx, control.Stopping{Seat: seat}) == nil && slices.Contains(b.peers.Balancers(), seat.Delegate) {
		waitWhile(ctx, retireTimeout, b.isVoter)
	}
}

func (b *Balancer) isVoter() bool {
	s := b.control.Status().Members
	return slices.ContainsFunc(s.Members, func(m core.MemberStatus) bool { return m.ID == s.Self && m.Voter })
}

// waitWhile waits until pending returns false, limit has passed, or ctx is done.
func waitWhile(ctx context.Context, limit time.Duration, pending func() bool) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	tick := time.NewTicker(retireCheckEvery)
	defer tick.Stop()
	for pending() {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
