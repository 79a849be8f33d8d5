package remember

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/core/choices"
)

// withSharer calls f with the Sharer, after updating its pools.
func (k *Keys) withSharer(f func(s *choices.Sharer, now int64)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if s := k.o.Snapshot.Load(); s != k.snapshot {
		k.snapshot = s
		k.sharer.Follow(s.Pools)
	}
	f(&k.sharer, time.Now().UnixNano())
}

// share sends and fetches choices until ctx is done.
func (k *Keys) share(ctx context.Context) {
	var fetching sync.WaitGroup
	defer fetching.Wait()
	timer := k.o.Activity.NewTimer(choices.Interval)
	defer timer.Stop()
	warned := map[core.PoolID]bool{}
	for ticked := false; ; {
		var work choices.Work
		var idle, pending bool
		k.withSharer(func(s *choices.Sharer, now int64) {
			if k.successor.Load() != nil {
				idle = true // handOver takes the new choices
				return
			}
			work = s.Tick(now, k.o.ReachesAll())
			idle = s.Idle()
			pending = s.Pending()
		})
		k.send(work)
		k.logSwitches(work.Switched, warned)
		for _, f := range work.Fetches {
			fetching.Go(func() { k.fetch(ctx, f) })
		}
		if ticked {
			timer.Next(pending)
		} else if pending {
			timer.Wake()
		}
		tick := timer.C
		if idle {
			tick = nil
		}
		select {
		case <-ctx.Done():
			return
		case <-k.changed:
			ticked = false
		case <-tick:
			ticked = true
		}
	}
}

func (k *Keys) send(work choices.Work) {
	for _, update := range work.Updates {
		if err := k.sender.Broadcast(update.Encode()); err != nil {
			k.o.Log.Error("failed to send remembered keys", "error", err)
		}
	}
	if work.Announcement != nil {
		body, _ := json.Marshal(work.Announcement) // strings and numbers always marshal
		k.sender.Publish(body)
	}
}

// logSwitches logs the pools that have started or stopped placing new keys by the table. A new pool
// does so until its first fetches have ended, which is not logged.
func (k *Keys) logSwitches(pools []choices.Memory, warned map[core.PoolID]bool) {
	for _, m := range pools {
		switch id := m.Pool(); {
		case m.KeepsSessions(): // their new keys always go by the table
		case m.ByTable():
			warned[id] = true
			k.o.Log.Info("new keys go by the table until this balancer has the remembered keys of all others", "pool", string(id))
		case warned[id]:
			delete(warned, id)
			k.o.Log.Info("new keys go to the least busy node again", "pool", string(id))
		}
	}
}

func (k *Keys) fetch(ctx context.Context, f choices.Fetch) {
	var from core.MemberID
	k.mu.Lock()
	for _, m := range k.balancers {
		if m.Incarnation == f.From {
			from = m.ID
		}
	}
	k.mu.Unlock()
	var batch choices.Batch
	body, err := k.sender.Ask(ctx, from, f.Request)
	if err == nil {
		batch, err = choices.Decode(body)
	}
	if err != nil && ctx.Err() == nil {
		k.o.Log.Debug("failed to fetch a peer's remembered keys", "member", string(from), "pool", string(f.Pool), "error", err)
	}
	k.withSharer(func(s *choices.Sharer, now int64) { s.Fetched(f, batch, err, now) })
	k.PoolsChanged()
}

func (k *Keys) answer(ctx context.Context, r choices.Request) (body []byte, err error) {
	if r.Keys != nil {
		if k.awaitsSuccessor() || k.successor.Load() != nil {
			return nil, errReplaced
		}
		k.askOlder(ctx, r)
	}
	var batch choices.Batch
	k.withSharer(func(s *choices.Sharer, now int64) { batch, err = s.Answer(r, now) })
	return batch.Encode(), err
}

func (k *Keys) receiveUpdate(from core.Incarnation, body []byte) {
	update, err := choices.Decode(body)
	if err != nil {
		k.o.Log.Warn("failed to read a peer's remembered keys", "incarnation", from.String(), "error", err)
		return
	}
	k.withSharer(func(s *choices.Sharer, now int64) { s.Receive(from, update, now) })
}

func (k *Keys) receiveAnnouncement(from core.Member, body []byte) {
	var a choices.Announcement
	if err := json.Unmarshal(body, &a); err != nil {
		k.o.Log.Warn("failed to decode a peer's message", "member", string(from.ID), "topic", choices.Topic, "error", err)
		return
	}
	k.withSharer(func(s *choices.Sharer, _ int64) { s.ReceiveAnnouncement(from.Incarnation, a) })
	k.PoolsChanged()
}

func (k *Keys) setBalancers(balancers []core.Member, changed bool) {
	var ids []core.Incarnation
	for _, m := range balancers {
		ids = append(ids, m.Incarnation)
	}
	k.withSharer(func(s *choices.Sharer, _ int64) {
		k.balancers = balancers
		if changed {
			k.membersAt = time.Now()
		}
		k.setMissesPeer()
		s.SetPeers(ids)
	})
	k.PoolsChanged() // also if the balancers are the same, because ReachesAll may have changed
}

// setMissesPeer updates missesPeer and hasPeers. The caller holds mu.
func (k *Keys) setMissesPeer() {
	k.missesPeer = !k.o.ReachesAll()
	k.hasPeers.Store(len(k.balancers) > 0 || k.missesPeer)
}
